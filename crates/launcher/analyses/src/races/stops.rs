//! Computes where a debugger must stop the two threads of a race.
//!
//! An extra replay, like the identification pass, counts how often each thread hits the racing instruction after its
//! last event before the access.

use super::Detector;
use super::saved::{AccessSite, SavedRace, SavedRaces, pc_of};
use super::scratch::Scratch;
use relive_checkpoints::race_stops::RaceStops;
use relive_race_reports::raw::{AccessKind, RawAccess, RawRace, RawReport};
use relive_session::replay::{Ending, ReplayError, Replayer};
use relive_trace::control::{STOPS, Stop, flag};

/// Why a replay cannot be stopped at a race.
#[derive(Debug, thiserror::Error)]
pub enum RaceStopError {
    /// The replay could not be started.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// The user interrupted the replay with this signal.
    #[error("interrupted by signal {0}")]
    Interrupted(i32),
    /// The race with this number did not occur in this replay.
    #[error("race {0} did not occur again, because its threads depend on earlier races; fix those first")]
    NotReproduced(usize),
}

/// Replays once more to count the instruction hits that lead to the two accesses of `race`.
///
/// # Errors
/// [`RaceStopError`] if the replay fails, is interrupted or does not reproduce the race.
pub fn locate(replayer: Replayer, known: &SavedRaces, race: &SavedRace) -> Result<RaceStops, RaceStopError> {
    let folder = Scratch::new().map_err(ReplayError::Races)?;
    folder.answer_queries(&replayer).map_err(ReplayError::Races)?;
    let instructions = race.sites.map(|place| place.counted);
    folder.watch_and_count(&known.lines, &instructions).map_err(ReplayError::Races)?;
    let mut detector = Detector::new(replayer);
    let last = detector.pass(flag::RACES_WATCHED, folder.path(), known.lines.bytes(), &mut |_| ())?;
    if let Ending::Interrupted(signal) = last.ending {
        return Err(RaceStopError::Interrupted(signal));
    }
    let mut found = RawReport::default();
    folder.read_races(&mut found, &detector.replayer.recorded()).map_err(ReplayError::Races)?;
    let (stops, raw) = found
        .all_images()
        .flat_map(|image| &image.races)
        .find_map(|raw| Some((stops(raw, race)?, raw)))
        .ok_or(RaceStopError::NotReproduced(race.number))?;
    let after_call = [0, 1].map(|which| stops_after_call(&raw.accesses[which], stops[which].instruction));
    Ok(RaceStops { stops, after_call, number: race.number })
}

/// Whether `instruction` is the return address of the call that made the access. That is the case for a system call or
/// an indirect call, whose own address is unknown.
fn stops_after_call(access: &RawAccess, instruction: u64) -> bool {
    !access.stack.exact.contains(&0) && pc_of(access) == Some(instruction)
}

/// Returns the stops for the two accesses of `raw`, if it is the same race as `race`.
fn stops(raw: &RawRace, race: &SavedRace) -> Option<[Stop; STOPS]> {
    let [first, second] = &raw.accesses;
    let counters = [pc_of(first)?, pc_of(second)?];
    let known = race.sites.map(|place| place.pc);
    let order = if counters == known {
        [0, 1]
    } else if counters == [known[1], known[0]] {
        [1, 0]
    } else {
        return None;
    };
    let stop = |access: &RawAccess, number: usize| {
        let AccessSite { instruction, counted, .. } = race.sites[number];
        // If both accesses have the same instruction, there is only one counter.
        let first = race.sites.iter().position(|place| place.counted == counted).unwrap_or(number);
        let count = access.count_since_event >> (32 * first) & u64::from(u32::MAX);
        // A hit that follows the access had not been counted at that time. Neither had the entry of a hooked `free`.
        let is_hooked = access.kind == AccessKind::Free && access.stack.exact.contains(&0);
        let count = count + u64::from(is_hooked || stops_after_call(access, instruction));
        Stop { thread: u64::from(access.thread) + 1, event: access.event, instruction, counted, count }
    };
    Some([stop(first, order[0]), stop(second, order[1])])
}

#[cfg(test)]
mod tests {
    use super::stops;
    use crate::races::saved::{AccessSite, SavedRace};
    use relive_debuginfo::stacks::RawStack;
    use relive_race_reports::raw::{RawAccess, RawRace};
    use relive_trace::control::Stop;

    fn access(thread: u32, counter: u64, counts: [u64; 2]) -> RawAccess {
        let stack = RawStack::of_access(vec![counter]);
        RawAccess { thread, event: 7, count_since_event: counts[0] | counts[1] << 32, stack, ..RawAccess::default() }
    }

    fn known(places: [(u64, u64); 2]) -> SavedRace {
        let places = places.map(|(counter, instruction)| AccessSite { pc: counter, instruction, counted: instruction });
        SavedRace {
            number: 1,
            fingerprint: String::new(),
            sites: places,
            headline: String::new(),
            positions: Vec::new(),
        }
    }

    #[test]
    fn each_access_gets_the_count_of_its_own_instruction() {
        let raw = |accesses| RawRace { accesses, ..RawRace::default() };
        let race = known([(0x10, 0x10), (0x25, 0x20)]);
        let stop = |index: u64, instruction, count| Stop {
            thread: index + 1,
            event: 7,
            instruction,
            counted: instruction,
            count,
        };
        let same = raw([access(1, 0x10, [3, 9]), access(2, 0x25, [4, 5])]);
        assert_eq!(stops(&same, &race), Some([stop(1, 0x10, 3), stop(2, 0x20, 5)]));
        let turned = raw([access(2, 0x25, [4, 5]), access(1, 0x10, [3, 9])]);
        assert_eq!(stops(&turned, &race), Some([stop(2, 0x20, 5), stop(1, 0x10, 3)]));
        let other = raw([access(1, 0x10, [3, 9]), access(2, 0x10, [4, 5])]);
        assert_eq!(stops(&other, &race), None);
        let alike = known([(0x10, 0x10), (0x10, 0x10)]);
        assert_eq!(stops(&other, &alike), Some([stop(1, 0x10, 3), stop(2, 0x10, 4)]));
    }
}
