# Each pull request, and each push to main, runs the gate on every supported major version of PostgreSQL, once
# on arm64 and once under AddressSanitizer. The full tier runs nightly. A contributor runs the same commands.
# One row uses the compiler of Debian 13, which builds the packages. The others use GCC 16.

name: test
on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:
    inputs:
      full:
        description: Run the full tier
        type: boolean

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

permissions:
  contents: read

jobs:
  test:
    runs-on: ${{ matrix.runner || 'ubuntu-latest' }}
    timeout-minutes: 90
    container:
      image: ${{ matrix.image || 'gcc:16' }}
      # The tests wait for killed processes to disappear, so an init process must reap them. Some look into
      # a server with gdb, and a server needs more than 64 MB in /dev/shm.
      options: --init --cap-add SYS_PTRACE --shm-size 1g
    strategy:
      fail-fast: false
      matrix:
        include:
          - { postgres: 15, archive: pgdg }
          - { postgres: 16, archive: pgdg, runner: ubuntu-24.04-arm }
          - { postgres: 17, archive: debian, image: 'debian:trixie' }
          - { postgres: 17, archive: pgdg, options: --asan -j 4 }
          - { postgres: 18, archive: pgdg }
          - { postgres: 19, archive: pgdg }
    steps:
      - uses: actions/checkout@v7
      - name: PostgreSQL's archive
        if: matrix.archive == 'pgdg'
        run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates postgresql-common
          /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y -v ${{ matrix.postgres }}
      - name: PostgreSQL ${{ matrix.postgres }}
        run: |
          apt-get update
          apt-get install -y --no-install-recommends postgresql-${{ matrix.postgres }} postgresql-server-dev-${{ matrix.postgres }}
      - name: Tests
        env:
          PG_CONFIG: /usr/lib/postgresql/${{ matrix.postgres }}/bin/pg_config
        # The row with a sanitizer always runs the gate; its full tier belongs to the long tier.
        run: .ci/run ${{ matrix.options || ((github.event_name == 'schedule' || inputs.full) && '--full') || '' }}
      - name: Logs of what failed
        if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: failed-${{ matrix.postgres }}-${{ strategy.job-index }}
          path: test/build/failed
