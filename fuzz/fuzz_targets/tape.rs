//! Fuzz target for the tapes of the library level.
#![no_main]

#[path = "../../crates/tape/tests/codes/fuzzed.rs"]
mod fuzzed;

libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzzed::tape(input));
