# The parts of .ci/run, as parallel jobs. docs/internals/testing.md describes them.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: unit tests and quick tier
            parts: ""
          - name: lints and fuzz targets
            parts: lints
          - name: crates and other builds of glibc
            parts: crates glibc
          - name: commands and released traces
            parts: cli
          - name: guests and races
            parts: guests library races
    env:
      RELIVE_TEST_STRICT: 1
      RELIVE_TEST_TIMES: /tmp/test-times.tsv
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container:
      # The version is `rust-version` of Cargo.toml, which `cargo xtask tidy` checks.
      image: rust:1.100-bookworm
      # The tests make namespaces and mounts, and leave orphans for init to reap. MPI and Chromium use /dev/shm.
      options: --privileged --init --shm-size=2g
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # It fetches glibc 2.34.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ strategy.job-index }}
      - if: matrix.parts == ''
        run: cargo xtask setup && cargo xtask test
      - run: for part in $PARTS; do cargo xtask test --only "$part"; done
        env:
          PARTS: ${{ matrix.parts }}
      # These are installed anew each time. The cache would keep their folders without the files.
      - if: always()
        run: rm -rf target/distros target/python target/site-tools target/stored-libc target/tmp target/tools target/web
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: test-times-${{ strategy.job-index }}
          path: ${{ env.RELIVE_TEST_TIMES }}
          if-no-files-found: ignore
