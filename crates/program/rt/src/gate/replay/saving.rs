//! A replayed thread's place in its stream, as a snapshot stores it.

use super::Replay;
use crate::state::control;
use relive_order::CheckHash;
use relive_trace::saved_process::Progress;

impl Replay {
    /// The place of the thread `index`. Its offset is that of the last byte of the next result. The launcher drops the
    /// records before that one, and makes the offset exact.
    pub(crate) fn saved(&self, index: u32) -> Progress {
        let length = control::plan().thread(index).stream_len;
        let stream_offset = self.values.bytes_after().map_or(length, |after| length - after as u64 - 1);
        Progress { clock: self.clock.get(), hash: self.hash.get().0, stream_offset, ..Progress::default() }
    }

    /// Moves a thread that has not run yet to the place in its snapshot.
    pub(crate) fn restore(&self, saved: &Progress) {
        let plan = control::plan();
        let rest = &plan.stream(plan.thread(saved.index))[saved.stream_offset as usize..];
        // A thread that never runs again has an empty schedule, but still belongs to the scheduler.
        self.is_serial.set(true);
        self.values.seek(rest, saved.stored);
        self.order.seek(rest, saved.stored);
        self.events.set(saved.events);
        self.clock.set(saved.clock);
        self.hash.set(CheckHash(saved.hash));
        self.compute_next_time();
        self.look_ahead();
        self.publish();
    }
}
