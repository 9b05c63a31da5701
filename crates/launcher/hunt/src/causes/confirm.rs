//! Finds out whether stalls or a variation make the difference, by trials with and without them.

use crate::recorder::{Inputs, Logged, Recorder};
use crate::stalls::{self, Made};
use crate::trials::{Stop, Verdict};
use relive_session::record::Steering;
use relive_trace::stalls::{Change, NEXT_INTERACTION};
use std::time::Duration;

/// Of up to `ROUNDS` trials with the changes and as many without, `LEAD` more of the former must fail.
const ROUNDS: u32 = 6;
const LEAD: u32 = 4;
/// A failure may need luck too. It gets this many rounds, if no trial without the changes fails, and if the hunt has shown
/// by so many passing runs that it is rare.
const ROUNDS_WITH_LUCK: u32 = 16;
const PASSED_MIN: u64 = 8;
/// A longer run gets those rounds only after a first failure.
const QUICK_RUN: Duration = Duration::from_millis(200);
/// A failure that often comes by itself gets this many rounds, while every trial with the changes fails. Chance gives it a
/// lead more easily, so it needs a greater one.
const ROUNDS_IF_FREQUENT: u32 = 40;
const LEAD_IF_FREQUENT: u32 = 6;
/// When the time is up, this many rounds will do if all of them agree.
const ROUNDS_MIN: u32 = 2;
/// Not every run makes the same visits, so a trial gets this many runs to reach its changes.
const ATTEMPTS: u32 = 3;
/// A series of failures is taken for no luck if chance gives it this seldom.
const CHANCE_MAX: f64 = 0.01;

/// Makes a trial. It counts as failing only if it has had all the changes, or the start of a series.
pub(super) fn trial(recorder: &mut Recorder<'_>, inputs: &Inputs, changes: &[Change]) -> Result<Logged, Stop> {
    let steering = match changes {
        [] => Steering::Plain,
        _ if stalls::total(changes).is_zero() => Steering::Variation,
        _ => Steering::Stalls,
    };
    let needed = changes.iter().filter(|change| change.place != NEXT_INTERACTION).count();
    let mut attempts_left = ATTEMPTS;
    loop {
        let logged = recorder.log(steering, inputs, changes)?;
        attempts_left -= 1;
        if Made::among(&logged.visits, changes).len() >= needed {
            return Ok(logged);
        } else if attempts_left == 0 {
            return Ok(Logged { verdict: Verdict::FailsDifferently, ..logged });
        }
    }
}

/// A failing run with the changes, and a passing one without.
pub(super) struct Confirmed {
    pub(super) failing: Logged,
    pub(super) unchanged: Logged,
    pub(super) needs_luck: bool,
    /// How often a failure must repeat before it counts. It is 0 if no trial without the changes has failed.
    pub(super) repeats: u32,
}

/// The rounds so far, and their failures.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    rounds: u32,
    with: u32,
    without: u32,
}

impl Tally {
    /// Whether the changes make the difference. `None` if that takes another round.
    fn verdict(self, is_rare: bool, is_quick: bool) -> Option<bool> {
        let rounds = match self.without {
            0 if is_rare && (self.with > 0 || is_quick) => ROUNDS_WITH_LUCK,
            1.. if self.with == self.rounds && (self.without < self.rounds || is_quick) => ROUNDS_IF_FREQUENT,
            _ => ROUNDS,
        };
        let needed = self.without + if self.without > 1 { LEAD_IF_FREQUENT } else { LEAD };
        if self.with >= needed {
            return Some(true);
        }
        (self.with + rounds.saturating_sub(self.rounds) < needed).then_some(false)
    }

    fn repeats(self) -> u32 {
        CHANCE_MAX.log(f64::from(self.without) / f64::from(self.rounds)) as u32
    }
}

pub(super) fn confirm(
    recorder: &mut Recorder<'_>,
    inputs: &Inputs,
    changes: &[Change],
) -> Result<Option<Confirmed>, Stop> {
    let is_rare = recorder.found.run > PASSED_MIN;
    let is_quick = recorder.found.elapsed < QUICK_RUN;
    let mut tally = Tally::default();
    let mut runs = None;
    while tally.verdict(is_rare, is_quick).is_none() {
        let both = trial(recorder, inputs, changes).and_then(|with| Ok((with, trial(recorder, inputs, &[])?)));
        let all_agree = tally.with == tally.rounds && tally.without == 0;
        let (failing, unchanged) = match both {
            Err(Stop::OutOfTime) if tally.rounds >= ROUNDS_MIN && all_agree => break,
            both => both?,
        };
        tally.rounds += 1;
        tally.with += u32::from(failing.verdict == Verdict::Fails);
        tally.without += u32::from(unchanged.verdict != Verdict::Passes);
        if (failing.verdict, unchanged.verdict) == (Verdict::Fails, Verdict::Passes) {
            runs = Some((failing, unchanged));
        }
    }
    if tally.verdict(is_rare, is_quick) == Some(false) {
        return Ok(None);
    }
    let needs_luck = tally.rounds - tally.with > ROUNDS - LEAD;
    Ok(runs.map(|(failing, unchanged)| Confirmed { failing, unchanged, needs_luck, repeats: tally.repeats() }))
}

#[cfg(test)]
mod tests {
    use super::Tally;

    /// How many of 1,000 confirmations succeed if the trials fail with these probabilities.
    fn confirmations(with: f64, without: f64) -> usize {
        let mut random = fastrand::Rng::with_seed(1);
        let mut is_confirmed = || {
            let mut tally = Tally::default();
            loop {
                tally.rounds += 1;
                tally.with += u32::from(random.f64() < with);
                tally.without += u32::from(random.f64() < without);
                if let Some(verdict) = tally.verdict(false, true) {
                    return verdict;
                }
            }
        };
        (0..1000).map(|_| usize::from(is_confirmed())).sum()
    }

    #[test]
    fn chance_seldom_confirms_a_stall_and_a_frequent_failure_does_not_hide_one() {
        for rate in [0.0, 0.1, 0.3, 0.5, 0.7] {
            assert!(confirmations(rate, rate) < 30, "{rate}");
            assert!(confirmations(1.0, rate) > 950, "{rate}");
        }
    }
}
