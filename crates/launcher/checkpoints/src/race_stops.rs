//! The two points at which a replay halts for a race.

use relive_store::process_tree;
use relive_trace::control::{STOPS, Stop};
use relive_trace::recording::Recording;

/// Where the two threads of a race halt.
#[derive(Debug)]
pub struct RaceStops {
    /// The thread, event, instruction and hit count of each access.
    pub stops: [Stop; STOPS],
    /// Whether the thread halts after the call that made each access, and not before the access.
    pub after_call: [bool; STOPS],
    /// The number that the race was printed with.
    pub number: usize,
}

impl RaceStops {
    /// Returns the index of the process in which the race occurs, unless that is the first process.
    pub fn process(&self, recording: &Recording) -> Option<u32> {
        // `Stop::thread` is the thread index plus one.
        let process = recording.process_of(self.stops[0].thread as u32 - 1)?;
        (!process_tree::is_of_first_process(recording, process)).then_some(process.index)
    }

    /// The message at access `which`. `is_first` says whether this replay reaches it before the other.
    pub fn message(&self, which: usize, is_first: bool) -> String {
        let (side, number) = (if self.after_call[which] { "after" } else { "before" }, self.number);
        if is_first {
            format!("right {side} the first access of race {number}; continue leads to the second")
        } else {
            format!("right {side} the second access of race {number}")
        }
    }
}
