//! Opens the streams into which a first replay writes the derived order.

use crate::state::control;
use crate::state::thread::Thread;
use crate::stream::writer;
use relive_trace::control::flag;

fn start_clock(thread: &Thread) -> u64 {
    control::plan().thread(thread.index.get()).start_clock
}

/// For the first thread of a process image. Its file is created when it waits or creates a thread.
pub(super) fn open_for_first(thread: &Thread) {
    if control::has_flag(flag::DERIVE_ORDER) {
        writer::open_stream_later(thread, start_clock(thread));
    }
}

/// For the thread that `parent` is about to create.
pub(super) fn open_for_child(parent: &Thread, child: &Thread) {
    if control::has_flag(flag::DERIVE_ORDER) {
        // A data file must have a stream of its process's first thread.
        writer::replace_placeholder(parent);
        writer::open_stream(child, start_clock(child));
    }
}
