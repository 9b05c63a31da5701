//! Computes each thread's edge sources from the recorded lock dependencies. This runs in the launcher, which has all
//! streams and an allocator.

use crate::record::{Record, possible_gaps};
use crate::recording::Recording;
use crate::stream::ThreadStream;
use core::ops::Range;

/// No sources are computed for recordings with more events, because each event takes one bit of memory.
const EVENTS_MAX: u64 = 1 << 32;
const WORD: u64 = u64::BITS as u64;

/// Returns the input of [`Sources::new`](super::Sources::new) for each thread, by index. `None` if the recording is too
/// large or lacks some non-transitive lock dependencies.
pub fn find(recording: &Recording) -> Option<Vec<Vec<u8>>> {
    let events = recording.threads().try_fold(0, |sum: u64, thread| sum.checked_add(thread.events))?;
    let last = recording.threads().map(|thread| thread.clock).max()?;
    // Clocks exceed twice the event count only if an object brought its clock from elsewhere.
    if events > EVENTS_MAX || last / 2 > events {
        return None;
    }
    let mut times = Times(vec![0; (last / WORD) as usize + 1]);
    recording.threads().try_for_each(|thread| times.add_dependencies(thread))?;
    let of = |index| recording.thread(index).map_or_else(Vec::new, |thread| times.distances(thread));
    Some((0..recording.thread_count()).map(of).collect())
}

/// One bit for each timestamp, set if some event depends on an event with that timestamp.
struct Times(Vec<u64>);

impl Times {
    /// Sets the bits for a thread's dependencies. `None` if the thread omitted some.
    fn add_dependencies(&mut self, thread: &ThreadStream) -> Option<()> {
        // The gap of a `Record::Older`, which applies to the next clock jump.
        let mut older = 0;
        for entry in thread.entries() {
            match entry.record {
                Record::DepsPartial => return None,
                Record::Dependency { gap } => possible_gaps(gap).for_each(|gap| self.add(entry.clock, gap)),
                Record::Older { gap } => older = gap,
                Record::ClockJump { extra } => self.add(entry.clock.saturating_add(extra), core::mem::take(&mut older)),
                _ => {}
            }
        }
        Some(())
    }

    fn add(&mut self, clock: u64, gap: u64) {
        let time = clock.saturating_sub(gap);
        if let Some(word) = self.0.get_mut((time / WORD) as usize) {
            *word |= 1 << (time % WORD);
        }
    }

    /// Calls `each` with every timestamp in `times` whose bit is set, in ascending order.
    fn each_in(&self, times: Range<u64>, mut each: impl FnMut(u64)) {
        let words =
            (times.start / WORD..times.end.div_ceil(WORD)).zip(self.0.iter().skip((times.start / WORD) as usize));
        for (index, &(mut word)) in words {
            while word != 0 {
                let time = index * WORD + u64::from(word.trailing_zeros());
                if times.contains(&time) {
                    each(time);
                }
                word &= word - 1;
            }
        }
    }

    fn distances(&self, thread: &ThreadStream) -> Vec<u8> {
        let (mut distances, mut reached) = (Vec::new(), 0);
        let mut add = |number: u64| {
            while reached < number {
                let distance = (number - reached).min(u8::MAX.into());
                distances.push(distance as u8);
                reached += distance;
            }
        };
        // Between two clock jumps, an event's timestamp is its number (from 1) plus `above`.
        let (mut done, mut above) = (0, thread.start_clock);
        let jumps = thread.entries().filter_map(|entry| match entry.record {
            Record::ClockJump { extra } => Some((entry.event, extra)),
            _ => None,
        });
        for (events, extra) in jumps.chain([(thread.events, 0)]) {
            self.each_in(done + above + 1..events + above + 1, |time| add(time - above));
            (done, above) = (events, above + extra);
        }
        add(thread.events);
        distances
    }
}
