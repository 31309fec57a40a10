# Runs all long tests, tries the newest Rust, and compares the dependencies with RustSec's advisories.
name: Weekly

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  long:
    uses: ./.github/workflows/test.yml
    with:
      long: true

  # Users without rustup have a later compiler than rust-toolchain.toml selects.
  newest-rust:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:bookworm
      # test.yml explains these options.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false

      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update -qq
          rustup toolchain install stable --profile minimal --component rust-src

      - run: cargo +stable xtask test

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    container: rust:bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false

      - run: rustup toolchain install

      - run: cargo xtask advisories
