//! Fuzzes the reader of a packed trace's index. The checks are in the included module `fuzzed`.
#![no_main]
#![allow(dead_code)]

#[path = "../../crates/shared/trace/tests/format/fuzzed.rs"]
mod fuzzed;
#[path = "../../crates/shared/trace/tests/format/writer.rs"]
mod writer;

libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzzed::packed_index(input));
