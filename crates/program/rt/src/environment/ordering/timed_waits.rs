//! Timed waits: sleeps, and waits for descriptors that end by their timeout.
//!
//! Programs use these to wait for other threads and then read a plain variable, as in `while (!ready) usleep(1000)`. No
//! event orders that. So the record of such a call stores how many events the process's other threads had completed
//! when it ended, and replay lets them catch up to those counts before the sleeper continues.
//!
//! The sleeper's clock stands still during the wait, so in strict timestamp order the other threads would wait for its
//! next event. It therefore joins the clocks of all threads. This also keeps the others from running much further than
//! recorded: they wait for the end of the call as for an event just after the joined clock.
//!
//! The trace does not show when, between two of its events, another thread stores the value that a loop waits for. So
//! replay does not match sleeps one to one (`replay::calls::sleep`). Likewise a wait that timed out, or a clock read
//! that follows another, is repeated if the program repeats it and skipped if the program omits it.
//!
//! A thread that spins on another thread's store while reading the clock also has a clock that stands still, and the
//! other thread would wait for the spinner's next event. That event therefore joins all clocks (`note_clock_read`).
//!
//! Catch-up is best effort: the sleeper continues if none of the lagging threads runs or makes progress. A loop that
//! sleeps more often than recorded may expect progress that is not possible yet.

use crate::gate::replay::syscalls::{self as replayed, Filler};
use crate::gate::replay::timed_waits::{self, OTHERS_MAX};
use crate::state::object_clock::pack_event;
use crate::state::slow_path;
use crate::state::thread::{self, Thread};

/// In a process with more threads than this, their progress is not recorded.
const THREADS_MAX: usize = 1000;

/// The other threads' progress, as stored with the record of a timed wait.
#[derive(Debug)]
pub(crate) struct Progress {
    words: [u64; OTHERS_MAX + 1],
    count: usize,
}

impl Progress {
    /// The address and length of the bytes to record.
    pub(crate) fn range(&self) -> [usize; 2] {
        [self.words.as_ptr().addr(), self.count * size_of::<u64>()]
    }
}

/// Called when a timed wait ends during recording. Joins all clocks, and returns the progress of the threads whose
/// clocks are greater than this thread's; timestamp order already covers the rest. With more than `THREADS_MAX` threads
/// nothing is joined, because visiting them all could take longer than the wait.
pub(crate) fn record_end(thread: &Thread) -> Progress {
    let mut progress = Progress { words: [0; OTHERS_MAX + 1], count: 0 };
    let (mut clocks, mut visited) = ([0; OTHERS_MAX], 0);
    // Use the clock of the last event: clocks joined since may come from other processes, and delay no thread here.
    let own = thread.clock();
    let mut latest = own;
    thread::each(|other| {
        visited += 1;
        // Read the clock last. A counted event with a timestamp above the joined clock would wait for the end of this
        // call.
        let events = other.recorded_events();
        let clock = other.clock();
        latest = latest.max(clock);
        if other.index() != thread.index.get() && clock > own {
            // If there are too many threads, keep those with the greatest clocks.
            let slot = if progress.count < OTHERS_MAX {
                progress.count += 1;
                Some(progress.count - 1)
            } else {
                (0..OTHERS_MAX).min_by_key(|&slot| clocks[slot]).filter(|&slot| clocks[slot] < clock)
            };
            if let Some(slot) = slot {
                (clocks[slot], progress.words[slot]) = (clock, pack_event(other.index(), events));
            }
        }
        visited <= THREADS_MAX
    });
    let clock = if (2..=THREADS_MAX).contains(&visited) { latest } else { 0 };
    thread.join_clock(clock);
    progress.words[progress.count] = timed_waits::trailer_word(progress.count, clock);
    progress.count += 1;
    progress
}

/// Counts a system call or instruction that may read the time. A thread that reads it `OFTEN` times between two events
/// may be spinning on another thread, so its next event joins all clocks.
pub(crate) fn note_clock_read(thread: &Thread, number: usize) {
    const OFTEN: u32 = 4;
    if !replayed::reads_clock(number) {
        return;
    }
    let events = thread.events();
    thread.clock_reads.set(if thread.clock_reads.get().0 == events {
        (events, thread.clock_reads.get().1 + 1)
    } else {
        (events, 1)
    });
    if thread.clock_reads.get().1 == OFTEN {
        slow_path::raise(slow_path::MAY_HAVE_WAITED);
    }
}

/// Called when a counted timed wait ends in replay. `filler` is positioned at the recorded progress.
pub(crate) fn replay_end(filler: &mut Filler) {
    filler.skip(filler.left());
    timed_waits::end_counted();
}
