#!/bin/bash
# Builds relive from the action's own copy of the repository, unless it is installed.
set -eu

if command -v relive; then exit; fi
# The job's toolchain file, Cargo configuration and flags are meant for its own code.
cd "$(dirname "$0")/../../.."
unset RUSTFLAGS CARGO_ENCODED_RUSTFLAGS CARGO_BUILD_TARGET
if command -v rustup; then
    RUSTUP_TOOLCHAIN=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
    export RUSTUP_TOOLCHAIN
    rustup toolchain install --profile minimal --no-self-update "$RUSTUP_TOOLCHAIN"
fi
cargo install --locked --path crates/cli
