# For a tag such as v1.1.0: build the PGXN archive and the Debian packages, try the packages, and
# attach all of them to a draft release. A maintainer publishes the draft and uploads the archive to PGXN.

name: release
on:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  archive:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
      - name: Check that the tag matches the versions in the source
        run: |
          set -x
          version=${GITHUB_REF_NAME#v}
          test "$(jq -r .version META.json)" = "$version"
          test "$(jq -r .provides.zklock.version META.json)" = "$version"
          grep -Fx "default_version = '${version%.*}'" zklock.control
          packaged=$(dpkg-parsechangelog -S Version)
          test "$packaged" = "$version" || test "$packaged.0" = "$version"
      - run: make dist
      - uses: actions/upload-artifact@v6
        with:
          name: archive
          path: zklock-*.zip
          if-no-files-found: error

  # Each Debian release has one major version of PostgreSQL, so the file names differ.
  packages:
    needs: archive
    runs-on: ubuntu-latest
    timeout-minutes: 30
    container: debian:${{ matrix.debian }}
    strategy:
      matrix:
        debian: [bookworm, trixie]
    steps:
      - uses: actions/checkout@v6
      - run: test/package build
      - run: test/package try
      - uses: actions/upload-artifact@v6
        with:
          name: packages-${{ matrix.debian }}
          path: test/build/packages/*.deb
          if-no-files-found: error

  draft:
    needs: [archive, packages]
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          path: files
          merge-multiple: true
      - name: Create the draft release
        working-directory: files
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum -- *.deb *.zip >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "zklock ${GITHUB_REF_NAME#v}" \
            --notes 'CHANGELOG.md lists the changes. The packages for PostgreSQL 15 are for Debian 12, and those for 17 are for Debian 13.' ./*
