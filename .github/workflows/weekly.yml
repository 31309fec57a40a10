# Runs all long tests, and compares the dependencies with RustSec's advisories.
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

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false

      - run: cargo xtask advisories
