//! Computes where gdb must stop the two threads of a race, and writes the gdb script that stops them.
//!
//! An extra replay, like the identification pass, counts how often each thread hits the racing instruction after its
//! last event before the access. Under gdb the replay then runs natively, at full speed, up to that event. If the count
//! is large, the thread counts most hits itself under binary translation (`crates/rt/src/tools/dbi/counting.rs`). It
//! then calls an empty function of the runtime on which gdb has a breakpoint, and gdb counts the remaining hits.
//!
//! The two accesses are unordered, so the one reached first is called the first. Neither thread is held back, because
//! that could keep the other from reaching its access.

use crate::host::private_folder;
use crate::races::saved::{AccessSite, SavedRace, SavedRaces, pc_of};
use crate::races::scratch::Scratch;
use crate::replay::{Ending, ReplayError, Replayer};
use relive_findings::raw::{RawAccess, RawRace, RawReport};
use relive_trace::control::{GDB_HITS_MAX, STOPS, Stop, flag};
use std::fmt::Write as _;
use std::path::PathBuf;

/// The two points at which gdb stops for a race.
#[derive(Debug)]
pub struct RaceBreakpoints {
    /// The thread, event, instruction and hit count of each access.
    stops: [Stop; STOPS],
    /// Whether gdb stops [after the call](stops_after_call) that made each access, and not before the access.
    after_call: [bool; STOPS],
    /// The number that the race was printed with.
    number: usize,
    folder: Scratch,
}

/// gdb commands that pass the program's signals on without stopping, except those that usually mean a crash.
const SIGNALS: &str = "handle all nostop noprint pass\nhandle SIGSEGV SIGBUS SIGFPE SIGABRT stop print\n";

/// Why gdb cannot be stopped at a race.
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

impl Replayer {
    /// Replays once more to count the instruction hits that lead to the two accesses of `race`.
    ///
    /// # Errors
    /// [`RaceStopError`] if the replay fails, is interrupted or does not reproduce the race.
    pub fn race_breakpoints(mut self, known: &SavedRaces, race: &SavedRace) -> Result<RaceBreakpoints, RaceStopError> {
        let folder = Scratch::new().map_err(ReplayError::Races)?;
        folder.answer_queries(&self).map_err(ReplayError::Races)?;
        let instructions = race.sites.map(|place| place.counted);
        folder.watch_and_count(&known.lines, &instructions).map_err(ReplayError::Races)?;
        let last = self.pass(flag::RACES_WATCHED, folder.path(), known.lines.bytes(), &mut |_| ())?;
        if let Ending::Interrupted(signal) = last.ending {
            return Err(RaceStopError::Interrupted(signal));
        }
        let mut found = RawReport::default();
        folder.read_races(&mut found, &self.recorded()).map_err(ReplayError::Races)?;
        let (stops, raw) = found
            .all_images()
            .flat_map(|image| &image.races)
            .find_map(|raw| Some((stops(raw, race)?, raw)))
            .ok_or(RaceStopError::NotReproduced(race.number))?;
        let after_call = [0, 1].map(|which| stops_after_call(&raw.accesses[which], stops[which].instruction));
        Ok(RaceBreakpoints { stops, after_call, number: race.number, folder })
    }

    /// Returns the index of the process in which the race occurs, unless that is the first process.
    pub fn process_of(&self, breakpoints: &RaceBreakpoints) -> Option<u32> {
        // `Stop::thread` is the thread index plus one.
        let process = self.recording.process_of(breakpoints.stops[0].thread as u32 - 1)?;
        (!crate::store::process_tree::is_of_first_process(&self.recording, process)).then_some(process.index)
    }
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
        // The hit that follows the access had not been counted at the time of the access.
        let count = count + u64::from(stops_after_call(access, instruction));
        Stop { thread: u64::from(access.thread) + 1, event: access.event, instruction, counted, count }
    };
    Some([stop(first, order[0]), stop(second, order[1])])
}

impl RaceBreakpoints {
    /// Returns the points at which the runtime calls its breakpoint functions.
    pub(crate) fn stops(&self) -> &[Stop; STOPS] {
        &self.stops
    }

    pub(crate) fn is_after_call(&self, which: usize) -> bool {
        self.after_call[which]
    }

    /// Writes the gdb script, which ends with the command `start`, and returns its path.
    ///
    /// # Errors
    /// [`ReplayError`] if the file cannot be written.
    pub(crate) fn script(&self, start: &str) -> Result<PathBuf, ReplayError> {
        let path = self.folder.path().join("gdb");
        private_folder::write(&path, self.commands(start)).map_err(ReplayError::Races)?;
        Ok(path)
    }

    fn commands(&self, start: &str) -> String {
        const FUNCTIONS: [&str; STOPS] = ["relive_at_first_access", "relive_at_second_access"];
        let mut text = format!("{SIGNALS}set breakpoint pending on\nset $relive_met = 0\n");
        for (which, function) in FUNCTIONS.iter().enumerate() {
            let _ = writeln!(text, "tbreak {function}\ncommands\nsilent\n{}end", self.commands_after_event(which));
        }
        text.push_str("set breakpoint pending auto\n");
        text.push_str(start);
        text.push('\n');
        text
    }

    /// Returns the gdb commands to run when the thread calls its breakpoint function. That function's argument is the
    /// number of hits left.
    fn commands_after_event(&self, which: usize) -> String {
        let Stop { instruction, counted, count, .. } = self.stops[which];
        let here = self.announcement(which);
        let ignore = format!(
            "if $rdi > 1\nignore $bpnum $rdi - 1\nend\nif $rdi > {GDB_HITS_MAX}\n\
             printf \"relive: gdb is counting %lu hits of an instruction; this takes a while\\n\", $rdi\nend\n"
        );
        match count {
            0 if counted == instruction => here,
            0 => format!("{}continue\n", stop_at(instruction, "", &here)),
            _ if counted == instruction => format!("{}continue\n", stop_at(instruction, &ignore, &here)),
            _ => {
                let last = format!("silent\n{}continue\n", stop_at(instruction, "", &here));
                format!("{}continue\n", stop_at(counted, &ignore, &last))
            }
        }
    }

    /// The message at access `which`. `is_first` says whether this replay reaches it before the other.
    pub(crate) fn message(&self, which: usize, is_first: bool) -> String {
        let (side, number) = (if self.after_call[which] { "after" } else { "before" }, self.number);
        if is_first {
            format!("right {side} the first access of race {number}; continue leads to the second")
        } else {
            format!("right {side} the second access of race {number}")
        }
    }

    /// Returns the gdb commands that announce access `which`.
    fn announcement(&self, which: usize) -> String {
        let [first, second] = [true, false].map(|is_first| self.message(which, is_first));
        format!(
            "set $relive_met = $relive_met + 1\nif $relive_met == 1\n\
             echo relive: {first}\\n\nelse\necho relive: {second}\\n\nend\n"
        )
    }
}

/// Returns the gdb commands for a temporary breakpoint in the current thread only. `ignored` sets its ignore count, and
/// `then` runs when it triggers.
fn stop_at(address: u64, ignored: &str, then: &str) -> String {
    format!("eval \"tbreak *{address:#x} thread %d\", $_thread\n{ignored}commands $bpnum\n{then}end\n")
}

#[cfg(test)]
mod tests {
    use super::stops;
    use crate::races::saved::{AccessSite, SavedRace};
    use relive_findings::raw::{RawAccess, RawRace, RawStack};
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
