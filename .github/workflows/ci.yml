name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container:
      # The version is `rust-version` of Cargo.toml, which `cargo xtask tidy` checks.
      image: rust:1.95-bookworm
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
      - run: .ci/run
