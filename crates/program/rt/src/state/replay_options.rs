//! How this replay may depart from its recording.

use super::control::{self, Mode};
use relive_trace::control::flag;
use relive_trace::layout::NONE;
use relive_trace::plan::role;

/// Whether this is a replay in which prints may have been added.
#[inline]
pub fn prints_may_be_added() -> bool {
    control::mode() == Mode::Replay && control::has_flag(flag::REBUILT) && control::has_environment()
}

pub(crate) fn has_one_process() -> bool {
    control::process_mode() == Mode::Replay && control::has_flag(flag::SINGLE_PROCESS)
}

/// Whether the process whose first thread is `thread` is absent from this replay. `NONE` stands for a process that was
/// killed before it could be recorded, which is absent too.
pub fn is_absent(thread: u32) -> bool {
    let part = |thread| control::plan().process(control::plan().thread(thread).process).role;
    has_one_process() && (thread == NONE || part(thread) == role::ABSENT)
}
