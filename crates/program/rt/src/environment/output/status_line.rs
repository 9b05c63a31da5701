//! Keeps the launcher's progress and the program's output from sharing a line of the terminal.

use crate::state::control;
use core::sync::atomic::Ordering::{Relaxed, SeqCst};
use relive_sys::linux::{signal, syscall};
use relive_trace::control::status_line::{DRAWING, EMPTY, ERASE, OUTPUT, PROGRESS};

/// How long the launcher may take to write its line. After that the output goes on the same one.
const DRAWING_WAIT_MS: u32 = 20;

/// The launcher shows no progress while this exists, or until the output has ended its line.
pub(super) struct Line {
    is_complete: bool,
}

/// Called before `bytes` are echoed to the launcher's descriptor `fd`.
pub(super) fn take(fd: u32, bytes: &[u8]) -> Option<Line> {
    const STANDARD_ERROR: u32 = 2;
    let control = control::control_block();
    if control.terminals[fd as usize - 1].load(Relaxed) == 0 || bytes.is_empty() {
        return None;
    }
    if control.status_line.load(SeqCst) == DRAWING {
        syscall::futex_wait(&control.status_line, DRAWING, Some(DRAWING_WAIT_MS));
    }
    if matches!(control.status_line.swap(OUTPUT, SeqCst), DRAWING | PROGRESS) {
        signal::write_unsignalled(STANDARD_ERROR, ERASE.as_bytes());
    }
    Some(Line { is_complete: bytes.ends_with(b"\n") })
}

impl Drop for Line {
    fn drop(&mut self) {
        if self.is_complete {
            control::control_block().status_line.store(EMPTY, SeqCst);
        }
    }
}
