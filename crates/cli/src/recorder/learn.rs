//! `relive record --learn`: records a program repeatedly until all accesses through which its threads synchronise are
//! ordered.
//!
//! Each round runs the race detector on the latest recording and adds accesses to the set that the next recording
//! orders:
//!
//! - Accesses that synchronise threads are always added.
//! - If the recording does not replay, all racing accesses are added.
//! - If it replays, racing accesses are added only if there are few, because a program that synchronises in a way not
//!   yet known appears to race on all its data.
//!
//! Some programs reveal new racing accesses for longer than a user would wait, so learning also stops when several
//! recordings in a row replay. A recording that diverges reveals only the races before the divergence, and the next one
//! may reveal more, so learning gives up only after several rounds without a new access.

use crate::detector::{Settings, run_detector, with_sources};
use crate::exit::{self, ExitWith};
use crate::{embedded, message};
use anyhow::{Result, bail};
use relive_analyses::races::AnalysisExtras;
use relive_binaries::ordered_accesses::OrderedAccesses;
use relive_race_reports::Options;
use relive_session::replay::{Allow, Replayer};
use std::path::Path;

/// The maximum number of recordings. Without it, a program that does something new in each run would be recorded
/// forever.
const ROUNDS_MAX: usize = 24;
/// Learning succeeds after this many consecutive rounds without a new access, if the last recording replays. One round
/// is not enough, because what threads do depends on the schedule.
const STABLE_ROUNDS: usize = 2;
/// Learning stops after this many consecutive rounds without a new access, even if the recording diverges. A stop at
/// either limit is reported.
const GIVE_UP_ROUNDS: usize = 6;
/// Learning also succeeds after this many consecutive recordings have replayed, several times each.
const REPLAYING_ROUNDS: usize = 4;
/// If a recording replays and has more racing accesses than this, none of which synchronises threads, they are not
/// added.
const RACING_MAX: usize = 256;

/// Analyses the recording in `folder` and records again until learning stops.
///
/// `ordered` is the number of accesses that the first recording ordered. `again` makes a new recording and returns that
/// number for it.
pub(crate) fn until_ordered(
    ordered_accesses: &mut OrderedAccesses,
    folder: &Path,
    mut ordered: usize,
    quiet: bool,
    mut again: impl FnMut(&OrderedAccesses) -> Result<usize>,
) -> Result<()> {
    let again = |ordered_accesses: &OrderedAccesses, new| {
        if new > 0 && !quiet {
            let found = match new {
                1 => "found 1 more access to order".to_owned(),
                new => format!("found {new} more accesses to order"),
            };
            message::say(format_args!("{found}; recording again with {} in total", ordered + new));
        }
        ordered = again(ordered_accesses)?;
        Ok(())
    };
    match run_rounds(ordered_accesses, || search(folder), again)? {
        LearnOutcome::Replays => {}
        LearnOutcome::Diverges if quiet => {}
        LearnOutcome::Diverges => message::say(format_args!(
            "--learn found no more accesses to order, but the recording still diverges on replay; the program depends \
             on something that this level does not record: use --level serial instead"
        )),
        LearnOutcome::RoundLimit => bail!(
            "learn from {}: new racing accesses still appear after {ROUNDS_MAX} recordings; try a smaller workload",
            folder.display()
        ),
    }
    Ok(())
}

/// What the race detector found in one round of `--learn`.
#[derive(Debug)]
struct RoundFindings {
    /// The accesses that the recording should have ordered but did not.
    accesses: OrderedAccesses,
    /// True if threads synchronise through these accesses; otherwise they may be mere races.
    ordering: bool,
    /// True if the recording already replays.
    replays: bool,
}

/// Runs the race detector on the recording in `folder` to find further accesses that should be ordered.
fn search(folder: &Path) -> Result<RoundFindings> {
    let settings = Settings::allowing(Allow::default(), true);
    let replayer = Replayer::open(folder, &embedded::runtime()?, settings.allow)?;
    let ordered = OrderedAccesses::from_manifest(&replayer.recording().manifest.accesses);
    let extras = AnalysisExtras { accesses: true, ordering_first: true };
    let options = with_sources(Options::default(), &replayer);
    let analysis = run_detector(replayer, &options, &settings, extras)?;
    match analysis.interrupted {
        Some(signal) => {
            let message = "interrupted by a signal while looking for accesses to order".to_owned();
            Err(ExitWith { code: exit::of_signal(signal), message }.into())
        }
        None => Ok(RoundFindings {
            accesses: analysis.accesses.without(&ordered),
            ordering: analysis.ordering,
            replays: analysis.replays,
        }),
    }
}

/// How learning ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LearnOutcome {
    /// The recordings replay.
    Replays,
    /// No new accesses were found, but the recording still diverges.
    Diverges,
    /// The last allowed recording still revealed new accesses.
    RoundLimit,
}

/// Adds the accesses that `search` finds to `learnt` and calls `again` with the number of new ones to make another
/// recording, until a stop condition holds.
fn run_rounds(
    ordered_accesses: &mut OrderedAccesses,
    mut search: impl FnMut() -> Result<RoundFindings>,
    mut again: impl FnMut(&OrderedAccesses, usize) -> Result<()>,
) -> Result<LearnOutcome> {
    let (mut stable_rounds, mut replaying) = (0, 0);
    for round in 1..=ROUNDS_MAX {
        let RoundFindings { accesses, ordering, replays } = search()?;
        let taken = ordering || !replays || accesses.count() <= RACING_MAX;
        let new = if taken { ordered_accesses.merge(&accesses) } else { 0 };
        log::debug!("round {round}: {new} new accesses; replays: {replays}");
        stable_rounds = if new == 0 { stable_rounds + 1 } else { 0 };
        replaying = if replays { replaying + 1 } else { 0 };
        if stable_rounds >= STABLE_ROUNDS && replays || replaying == REPLAYING_ROUNDS || round == ROUNDS_MAX && replays
        {
            return Ok(LearnOutcome::Replays);
        }
        if stable_rounds == GIVE_UP_ROUNDS || round == ROUNDS_MAX && new == 0 {
            return Ok(LearnOutcome::Diverges);
        }
        if round < ROUNDS_MAX {
            again(ordered_accesses, new)?;
        }
    }
    Ok(LearnOutcome::RoundLimit)
}

#[cfg(test)]
mod tests {
    use super::{GIVE_UP_ROUNDS, LearnOutcome, RACING_MAX, ROUNDS_MAX, RoundFindings, run_rounds};
    use relive_binaries::ordered_accesses::OrderedAccesses;

    /// Simulates learning with the given findings for each round. Returns the number of recordings, the number of
    /// learned accesses and the outcome.
    fn check(findings: impl Fn(usize) -> RoundFindings) -> (usize, usize, LearnOutcome) {
        let (mut ordered_accesses, mut searched, mut recorded) = (OrderedAccesses::default(), 0, 1);
        let search = || {
            searched += 1;
            Ok(findings(searched))
        };
        let again = |_: &_, _| {
            recorded += 1;
            Ok(())
        };
        let outcome = run_rounds(&mut ordered_accesses, search, again).unwrap();
        (recorded, ordered_accesses.count(), outcome)
    }

    fn findings(accesses: std::ops::Range<usize>, ordering: bool, replays: bool) -> RoundFindings {
        RoundFindings { accesses: accesses.map(|pc| [1, pc as u64]).collect(), ordering, replays }
    }

    #[test]
    fn two_recordings_that_bring_nothing_new_are_enough_if_they_replay() {
        assert_eq!(check(|round| findings(0..round.min(3), true, round > 4)), (5, 3, LearnOutcome::Replays));
        assert_eq!(check(|round| findings(0..round.min(3), true, round > 6)), (7, 3, LearnOutcome::Replays));
        assert_eq!(
            check(|round| findings(0..round.min(3), true, false)),
            (3 + GIVE_UP_ROUNDS, 3, LearnOutcome::Diverges)
        );
    }

    #[test]
    fn four_recordings_that_replay_in_a_row_are_enough() {
        assert_eq!(check(|round| findings(0..round, true, round > 2 && round != 4)), (8, 8, LearnOutcome::Replays));
    }

    #[test]
    fn learning_stops_at_the_round_limit() {
        assert_eq!(check(|round| findings(0..round, false, false)), (ROUNDS_MAX, ROUNDS_MAX, LearnOutcome::RoundLimit));
        let last = |round| findings(0..round, false, round == ROUNDS_MAX);
        assert_eq!(check(last), (ROUNDS_MAX, ROUNDS_MAX, LearnOutcome::Replays));
    }

    #[test]
    fn many_racing_accesses_are_added_only_if_the_recording_diverges() {
        let much = RACING_MAX + 1;
        assert_eq!(check(|_| findings(0..much, false, true)), (2, 0, LearnOutcome::Replays));
        assert_eq!(check(|_| findings(0..much - 1, false, true)), (3, much - 1, LearnOutcome::Replays));
        assert_eq!(check(|_| findings(0..much, false, false)), (1 + GIVE_UP_ROUNDS, much, LearnOutcome::Diverges));
        assert_eq!(check(|_| findings(0..much, true, true)), (3, much, LearnOutcome::Replays));
    }
}
