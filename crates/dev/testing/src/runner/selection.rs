//! Chooses the tests of a run: by tier, and from the two rotating tiers by `RELIVE_TEST_SEED`.

use super::Test;
use crate::long;
use std::collections::BTreeMap;

/// A run has one in this many tests of [`Tier::Matrix`]. That many consecutive seeds have all of them.
const MATRIX_PERIOD: u64 = 7;
/// The same for [`Tier::Long`].
const LONG_PERIOD: u64 = 14;

/// The cheapest run that includes a test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tier {
    /// `cargo xtask test`
    Quick,
    /// `cargo xtask test --full`
    Full,
    /// A guest in one more mode, or with other arguments. `--full` runs those that its seed chooses, and `RELIVE_LONG=1` all.
    Matrix,
    /// A test that is slow, or needs large packages. It rotates in the same way, but is chosen less often.
    Long,
}

/// Divides `tests`, which are sorted by name, into those to run and those that are left out. Without a seed no
/// rotating test is chosen.
pub(super) fn divide(mut tests: Vec<Test>) -> (Vec<Test>, Vec<Test>) {
    tests.retain(|test| is_wanted(test.tier));
    let seed = seed();
    let mut matrix_rotation = rotation(seed, MATRIX_PERIOD);
    let mut long_rotation = rotation(seed, LONG_PERIOD);
    tests.into_iter().partition(|test| match test.tier {
        Tier::Quick | Tier::Full => true,
        Tier::Matrix => matrix_rotation(),
        Tier::Long => long_rotation(),
    })
}

fn is_wanted(tier: Tier) -> bool {
    match std::env::var("RELIVE_TEST_TIER").as_deref() {
        Err(_) => true,
        Ok("quick") => tier == Tier::Quick,
        Ok("rest") => tier != Tier::Quick,
        Ok(other) => panic!("RELIVE_TEST_TIER is `{other}`; set it to `quick` or `rest`"),
    }
}

fn seed() -> Option<u64> {
    let text = std::env::var("RELIVE_TEST_SEED").ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("RELIVE_TEST_SEED is `{text}`; set it to a number")))
}

/// Says for one test after the other whether it is chosen. Neighbours by name alternate, so each mode gets its share.
fn rotation(seed: Option<u64>, period: u64) -> impl FnMut() -> bool {
    let mut count = 0;
    move || {
        count += 1;
        long() || seed.is_some_and(|seed| seed % period == count % period)
    }
}

/// Counts the tests that were left out, for each top-level module. `cargo xtask test` repeats this line in its summary.
pub(super) fn describe(left_out: &[Test]) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for test in left_out {
        *counts.entry(test.name.split("::").next().unwrap_or_default()).or_default() += 1;
    }
    let counts: Vec<String> = counts.iter().map(|(module, count)| format!("{module} {count}")).collect();
    format!("left out: {} tests, which RELIVE_LONG=1 runs ({})", left_out.len(), counts.join(", "))
}
