//! Recognises a crash that the recording itself may have caused.
//!
//! Below the syscall level a system call needs room on the thread's stack. Without that, the kernel kills the process
//! before the runtime sees anything, just as for a stack overflow.

use super::Recorded;
use relive_processes::launch::supervise::Outcome;
use relive_store::data_file::Series;
use relive_trace::bytes::read_fatal_signal;
use relive_trace::layout::fatal::{self, FatalSignal};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

const SIGSEGV: i32 = 11;

/// Whether the data file of `process` shows that its runtime has seen no fatal `SIGSEGV`.
fn has_seen_no_fault(folder: &Path, process: u32) -> bool {
    let mut bytes = [0; size_of::<FatalSignal>()];
    let file = File::open(Series::Recorded.path(folder, process));
    file.and_then(|file| file.read_exact_at(&mut bytes, fatal::OFFSET as u64)).is_ok()
        && read_fatal_signal(&bytes).is_none_or(|fatal| fatal.signal.cast_signed() != SIGSEGV)
}

impl Recorded {
    /// Whether the program, whose trace is `folder`, has died of a `SIGSEGV` for which no handler could run.
    pub fn may_lack_stack(&self, folder: &Path) -> bool {
        let is_whole = self.incomplete.is_none() && self.stopped == 0 && self.hidden_warnings.is_empty();
        self.outcome == Outcome::Killed(SIGSEGV)
            && is_whole
            && self.syscall_level_images == 0
            && (0..self.files as u32).all(|process| has_seen_no_fault(folder, process))
    }
}
