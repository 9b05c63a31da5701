# The checks that take too long for each push. docs/internals/testing.md describes them.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: stress
            run: cargo xtask stress --recordings 20000 --seconds 14400
          - name: long tier and released traces
            run: RELIVE_LONG=1 cargo xtask test --full
          - name: cargo-deny
            run: cargo install --locked cargo-deny && cargo deny check
    runs-on: ubuntu-latest
    timeout-minutes: 330
    container:
      # The version is `rust-version` of Cargo.toml, which `cargo xtask tidy` checks.
      image: rust:1.100-bookworm
      # The tests make namespaces and mounts, and leave orphans for init to reap. MPI and Chromium use /dev/shm.
      options: --privileged --init --shm-size=2g
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The earlier releases are built from the history.
          fetch-depth: 0
      # It fetches glibc 2.34.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - if: startsWith(matrix.name, 'long tier')
        uses: actions/cache@v4
        with:
          path: target/released
          key: released-${{ hashFiles('xtask/releases.txt') }}
      - run: ${{ matrix.run }}
      - if: failure() && matrix.name == 'stress'
        uses: actions/upload-artifact@v4
        with:
          name: stress-failures
          path: target/tmp/stress-failures
          retention-days: 14

  hunt:
    strategy:
      fail-fast: false
      matrix:
        shard: [0, 1]
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: cc -O2 -g -pthread -DFIXED -o deque guests/hunt/fences/deque.c
      - uses: ./.github/actions/hunt
        with:
          command: ./deque 3000
          time: 2m
