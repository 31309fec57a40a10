# Builds the packages, the library for C and the firmware of a tag, and attaches them to a draft release.
# A maintainer publishes the draft: see "Releases" in CONTRIBUTING.md.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions: {}

defaults:
  run:
    shell: bash

jobs:
  # This job runs the build scripts of all dependencies, so its token cannot write. It uses no cache, so that a release
  # depends only on its tag.
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    permissions:
      contents: read
    # xtask installs the cross compilers of Debian 12 as root.
    container: rust:bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false

      # Packed files get the time of the commit from git, and the source of musl is found in apt's package lists.
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update -qq
          # rust-toolchain.toml has the version.
          rustup toolchain install
          rustup component add rust-src

      - name: Compare the tag with the version
        run: |
          id=$(cargo pkgid --package agent-std)
          version=${id##*[#@]}
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but Cargo.toml has the version $version."
            exit 1
          fi

      - name: Refuse while a long test is due
        run: cargo xtask due

      - run: cargo xtask package --all

      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: target/package
          if-no-files-found: error
          retention-days: 7

  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release

      - run: sha256sum --check --strict SHA256SUMS

      - name: Create the draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          changelog=$GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Lictor ${GITHUB_REF_NAME#v}" \
            --notes "Read the [changelog]($changelog) before you upgrade. SHA256SUMS has the checksums of all files." ./*
