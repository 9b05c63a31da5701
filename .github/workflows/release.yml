# Builds the packages of a tag such as v0.4.0, and attaches them to a draft release.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container:
      # The version is `rust-version` of Cargo.toml, which `cargo xtask tidy` checks.
      image: rust:1.100-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The check of `cargo install --git` cannot clone a shallow repository.
          fetch-depth: 0
      # It fetches glibc 2.34, and a Node.js that can package the extension.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: git config --global --add safe.directory '*'
      - name: Check that the tag is the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: apt-get update -qq && apt-get install -y -qq --no-install-recommends gdb npm unzip
      - run: SOURCE_DATE_EPOCH=$(git log -1 --format=%ct) cargo xtask dist --oldest-glibc --check
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: |
            target/dist/*.deb
            target/dist/*.tar.gz
            target/dist/*.vsix
            target/dist/SHA256SUMS

  publish:
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: packages
      - run: sha256sum --check SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "" ./*.deb ./*.tar.gz ./*.vsix SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
