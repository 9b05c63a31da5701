//! Handles what happens to memory outside instrumented code: mappings, allocations, frees and system calls.

use super::Detector;
use crate::{Content, Pass, access_tool, atomics, hooks};
use core::ops::Range;
use relive_happens_before::{Line, Touch, split_lines};
use relive_rt::state::shared_mappings;

impl Detector {
    /// Handles a range that now holds a new stack or mapping.
    pub(super) fn remapped(&self, me: u32, range: &Range<u64>) {
        self.reset_range(me, range);
        hooks::forget(range);
        if shared_mappings::is_process_shared(range.start as usize) {
            self.report_shared_files();
        }
        atomics::get().inspect(|atomics| atomics.instructions.remapped(range));
        if self.pass == Pass::Identify {
            self.identify.lock().code_changes();
        }
    }

    pub(super) fn allocated(&self, me: u32, block: &Range<u64>, asked: u64) {
        self.reset_range(me, block);
        if self.openmp.is_inside(me) {
            self.openmp.allocated(me, &self.clocks, block);
        } else {
            self.depend_on_thread(me);
        }
        if self.pass == Pass::Identify {
            self.identify.lock().allocated(me, block, asked);
        }
    }

    /// Notes an access that is not in the thread's log, for the memory that its OpenMP tasks share.
    pub(super) fn touched_range(&self, me: u32, range: &Range<u64>) {
        if let Some((number, read)) = split_lines(range.clone()).next() {
            self.openmp.touched(me, &[Line { number, read, written: 0 }]);
        }
    }

    fn reset_range(&self, me: u32, range: &Range<u64>) {
        if access_tool::covers(range) {
            self.submit(me);
        }
        self.acquire_pending(me);
        atomics::get().inspect(|atomics| atomics.reset_range(range));
        self.mixed.forget(range);
        self.clocks.forget_range(range.clone());
        self.forget_history(me, range);
    }

    pub(super) fn forget_history(&self, me: u32, range: &Range<u64>) {
        if let Some((history, _)) = &self.history {
            history.reset_range(range.clone());
        } else {
            self.identify.lock().reset_range(range.clone());
            access_tool::end_skipping();
        }
        self.take_ended(me);
    }

    pub(super) fn free(&self, me: u32, range: &Range<u64>) {
        if self.openmp.is_used() {
            self.openmp.freed(range);
        }
        // The runtime frees a task's memory in any thread, ordered by its own locks.
        if self.openmp.is_inside(me) {
            return;
        }
        self.check_pending_call(me, Touch::Free, range);
        self.acquire_pending(me);
        let clock = self.clocks.current(me);
        if let Some((history, _)) = &self.history {
            self.quiescence.frees(me);
            self.check(&clock);
            self.gather(|found| history.free(&clock, range.clone(), &mut |race| self.report_race(race, found)));
            self.take_ended(me);
        } else {
            self.identify.lock().free(me, &clock, range.clone());
            access_tool::end_skipping();
        }
    }

    /// A system call's results are already in memory.
    pub(super) fn syscall_access(&self, me: u32, written: bool, range: &Range<u64>) {
        self.runtime_access(me, written, range, Content::Memory);
    }

    pub(super) fn runtime_access(&self, me: u32, written: bool, range: &Range<u64>, content: Content) {
        if self.openmp.is_inside(me) {
            return;
        }
        self.touched_range(me, range);
        self.acquire_pending(me);
        let clock = self.clocks.current(me);
        match self.pass {
            Pass::Detect => {
                for (number, bytes) in split_lines(range.clone()) {
                    let (read, written) = if written { (0, bytes) } else { (bytes, 0) };
                    self.check_lines(&clock, &[Line { number, read, written }], None);
                }
            }
            Pass::Identify => {
                let touch = if written { Touch::Write } else { Touch::Read };
                self.identify.lock().by_runtime(me, &clock, touch, range.clone(), content);
            }
        }
    }
}
