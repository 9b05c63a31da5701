//! Divides the seeds of the random tests into parts that run in parallel. The tests of random orders and of random
//! races both use it.
//!
//! `RELIVE_RANDOM_CASES` sets the total number of seeds and `RELIVE_RANDOM_FIRST` the first seed.

use std::ops::Range;

/// The number of tests among which the seeds are divided.
const PARTS: u64 = 4;
/// A part stops after this many failures, since further ones would only repeat them.
const FAILURES_MAX: usize = 3;

fn setting(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(otherwise)
}

/// The seeds of all parts. There are `cases`, unless the environment overrides that.
pub fn all(cases: u64) -> Range<u64> {
    let first = setting("RELIVE_RANDOM_FIRST", 0);
    first..first + setting("RELIVE_RANDOM_CASES", cases)
}

/// The seeds of one part.
fn seeds(part: u64, cases: u64) -> Range<u64> {
    let Range { start: first, end } = all(cases);
    let cases = end - first;
    first + cases * part / PARTS..first + cases * (part + 1) / PARTS
}

/// Runs `check` on the seeds of one part. `cases` is the total for all parts, unless the environment overrides it.
pub fn try_part(part: u64, cases: u64, check: impl Fn(u64) -> Result<(), String>) {
    let failures = seeds(part, cases).filter_map(|seed| check(seed).err());
    let failures: Vec<String> = failures.take(FAILURES_MAX).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}
