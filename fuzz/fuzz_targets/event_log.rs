//! Fuzz target for the event log, and for all that is made from it.
#![no_main]

#[path = "../../crates/launcher/timeline/tests/logs/fuzzed.rs"]
mod fuzzed;

libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzzed::event_log(input));
