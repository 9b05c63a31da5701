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

/// Which of the rotating tests a run has.
#[derive(Clone, Copy)]
enum Choice {
    None,
    BySeed(u64),
    All,
}

/// Divides `tests`, which are sorted by name, into those to run and those that are left out.
pub(super) fn divide(mut tests: Vec<Test>) -> (Vec<Test>, Vec<Test>) {
    tests.retain(|test| is_wanted(test.tier));
    let choice = choice();
    let mut matrix_rotation = rotation(choice, MATRIX_PERIOD);
    let mut long_rotation = rotation(choice, LONG_PERIOD);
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

fn choice() -> Choice {
    match std::env::var("RELIVE_TEST_SEED").as_deref() {
        _ if long() => Choice::All,
        Ok("all") => Choice::All,
        Ok(text) if let Ok(seed) = text.parse() => Choice::BySeed(seed),
        Ok(text) => panic!("RELIVE_TEST_SEED is `{text}`; set it to a number or to `all`"),
        Err(_) => Choice::None,
    }
}

/// Says for one test after the other whether it is chosen. Neighbours by name alternate, so each mode gets its share.
fn rotation(choice: Choice, period: u64) -> impl FnMut() -> bool {
    let mut count = 0;
    move || {
        count += 1;
        match choice {
            Choice::None => false,
            Choice::BySeed(seed) => seed % period == count % period,
            Choice::All => true,
        }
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
