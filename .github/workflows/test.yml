# Runs both tiers of `cargo xtask test`, with each area as a job of its own.
name: Test

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
  workflow_call:
    inputs:
      long:
        description: Run every check at full length
        type: boolean
        required: true

permissions:
  contents: read

# A new commit cancels the run of its pull request. Runs on main always finish, because they write the caches.
concurrency:
  group: test-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  test:
    name: ${{ matrix.area }}
    strategy:
      fail-fast: false
      matrix:
        # A test in xtask/src/test/workflows.rs compares this list with `Area::ALL`.
        area: [lints, core, servers, cli, boards, peers, simulations]
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.long && 360 || 90 }}
    # xtask installs packages of Debian 12 as root, and takes the real Consul and Serf from Debian's mirror.
    container:
      image: rust:bookworm
      # Tests create network and mount namespaces (--privileged), and wait until killed processes are reaped (--init).
      # Chromium needs more shared memory than Docker's 64 MB.
      options: --privileged --init --shm-size 2g
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # Long tests build earlier releases from the history.
          fetch-depth: ${{ inputs.long && '0' || '1' }}

      # xtask installs all other packages and the compiler's targets. Without pip and npm, it would skip some tests.
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update -qq
          DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends python3-pip
          # rust-toolchain.toml has the version.
          rustup toolchain install
          rustup component add rust-src

      - uses: actions/setup-node@v6
        with:
          node-version: 20

      # .ci/run installs cargo-deny, actionlint and ShellCheck with it, and long tests some of their peers.
      - name: Install micromamba
        if: matrix.area == 'lints' || inputs.long
        uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
          post-cleanup: none

      - name: Cache compiled dependencies
        uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.area }}
          save-if: ${{ github.ref == 'refs/heads/main' && !inputs.long }}

      - name: Cache Consul, Serf and the API clients
        if: matrix.area != 'lints' && matrix.area != 'core'
        uses: actions/cache@v5
        with:
          path: ~/.cache/lictor-peers
          key: peers-${{ matrix.area }}-${{ hashFiles('tests/peers.sh', 'tests/clients.sh', 'tests/npm.sh') }}

      - name: cargo xtask test ${{ matrix.area }}
        env:
          AREA: ${{ matrix.area }}
          LONG: ${{ inputs.long && 'yes' || '' }}
        # One at a time, the long tests of boards would exceed the six hours that GitHub gives a job.
        run: .ci/run ${LONG:+--long --jobs 2} "$AREA"

      - name: Upload the logs of a failed run
        # A job that runs into its timeout is cancelled.
        if: failure() || cancelled()
        uses: actions/upload-artifact@v7
        with:
          name: logs-${{ matrix.area }}
          path: |
            target/test-logs
            target/*.log
          if-no-files-found: ignore
          retention-days: 7
