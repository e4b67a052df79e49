# Build the PGXN archive and the Debian packages, try the packages, and attach all of them to a draft
# release. A maintainer publishes the draft and uploads the archive to PGXN.
#
# A tag such as v1.3.0 starts it. It can also be started by hand for a commit; publishing the draft
# then creates the tag.

name: release
on:
  push:
    tags: ['v*']
  workflow_dispatch:
    inputs:
      commit:
        description: The full hash of the commit. The default is the head of the chosen branch.
        type: string

permissions:
  contents: read

jobs:
  archive:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    outputs:
      commit: ${{ steps.version.outputs.commit }}
      version: ${{ steps.version.outputs.version }}
    steps:
      - uses: actions/checkout@v7
        with:
          ref: ${{ inputs.commit }}
          fetch-depth: 0
      - name: Check that the versions in the source and the tag agree
        id: version
        run: |
          set -x
          version=$(jq -r .version META.json)
          commit=$(git rev-parse HEAD)
          test "$GITHUB_EVENT_NAME" != push || test "$GITHUB_REF_NAME" = "v$version"
          test "$(git rev-parse -q --verify "refs/tags/v$version^{commit}" || echo "$commit")" = "$commit"
          grep -Fx "ZKLOCK_VERSION = $version" Makefile
          test "$(jq -r .provides.zklock.version META.json)" = "$version"
          grep -Fx "default_version = '${version%.*}'" zklock.control
          test "$(sed -n 's/^Version: *//p' rpm/zklock.spec)" = "$version"
          grep -F "version CONSTANT pg_catalog.text := '${version%.*}';" sql/zklock-target.sql
          test "$(dpkg-parsechangelog -S Version)" = "$version"
          printf 'commit=%s\nversion=%s\n' "$commit" "$version" >>"$GITHUB_OUTPUT"
      - run: make dist && cp sql/zklock-target.sql .
      - uses: actions/upload-artifact@v7
        with:
          name: archive
          path: |
            zklock-*.zip
            zklock-target.sql
          if-no-files-found: error

  packages:
    needs: archive
    runs-on: ${{ matrix.architecture == 'arm64' && 'ubuntu-24.04-arm' || 'ubuntu-latest' }}
    timeout-minutes: 30
    container:
      image: debian:${{ matrix.debian }}
      options: --init
    strategy:
      matrix:
        debian: [bookworm, trixie]
        postgres: [15, 16, 17, 18, 19]
        architecture: [amd64, arm64]
    env:
      PG_SUPPORTED_VERSIONS: ${{ matrix.postgres }}
    steps:
      - uses: actions/checkout@v7
        with:
          ref: ${{ needs.archive.outputs.commit }}
      - name: PostgreSQL's archive
        run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates postgresql-common
          /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y
      - run: test/package build
      - run: test/package try
      - name: Add the Debian release to the file names
        run: |
          for file in test/build/packages/*.deb; do
            mv "$file" "${file%.deb}_${{ matrix.debian }}.deb"
          done
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ matrix.debian }}-${{ matrix.postgres }}-${{ matrix.architecture }}
          path: test/build/packages/*.deb
          if-no-files-found: error

  draft:
    needs: [archive, packages]
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          path: files
          merge-multiple: true
      - name: Create the draft release
        working-directory: files
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          COMMIT: ${{ needs.archive.outputs.commit }}
          VERSION: ${{ needs.archive.outputs.version }}
        run: |
          sha256sum -- *.deb *.zip *.sql >SHA256SUMS
          gh release create "v$VERSION" --draft --target "$COMMIT" --title "zklock $VERSION" \
            --notes 'CHANGELOG.md lists the changes. The name of each package has its PostgreSQL version, architecture and Debian release.' ./*
