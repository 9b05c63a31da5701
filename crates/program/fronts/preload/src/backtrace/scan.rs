//! Decides which frames of a backtrace are hidden from the program. Shared by the interceptors of `backtrace` and
//! `_Unwind_Backtrace`.

use crate::{module, signals};
use relive_sys::linux::signal::is_own_code;

fn is_libc(pc: usize) -> bool {
    module::find(pc).is_some_and(|found| found.file.starts_with(b"libc.so.") || found.file.starts_with(b"ld-linux"))
}

/// Maximum number of frame ranges hidden in addition to relive's own frames. Signal handlers rarely nest more deeply.
const HIDDEN_RANGES_MAX: usize = 4;

/// A filter that visits the frames twice, innermost first. The first pass finds the ranges to hide and the second
/// applies them.
#[derive(Debug)]
#[repr(C)]
pub(super) struct Scan {
    /// Number of frames so far, counted from the program's frame that requested the backtrace. Earlier frames are
    /// ignored.
    frames: u32,
    /// Half-open ranges of frame numbers to hide.
    hidden_ranges: [[u32; 2]; HIDDEN_RANGES_MAX],
    state: State,
    /// Number of completed ranges.
    known: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The caller's frame has not been reached yet.
    Before,
    /// Among the program's frames.
    Program,
    /// The next frame is a signal trampoline.
    AtTrampoline,
    /// After a signal trampoline, with only relive and libc frames so far. Holds the number of the first frame after
    /// the trampoline.
    AfterTrampoline(u32),
}

impl Scan {
    pub(super) fn new() -> Self {
        Self { frames: 0, hidden_ranges: [[0; 2]; HIDDEN_RANGES_MAX], known: 0, state: State::Before }
    }

    /// Returns the number of the next frame, or `None` if it precedes the caller's frame.
    fn count(&mut self, pc: usize, caller: usize) -> Option<u32> {
        if self.state == State::Before {
            if pc != caller {
                return None;
            }
            self.state = State::Program;
        }
        self.frames += 1;
        Some(self.frames - 1)
    }

    /// First pass: feeds the next frame. Frames before that of `caller` are ignored.
    pub(super) fn see(&mut self, pc: usize, caller: usize) {
        let Some(number) = self.count(pc, caller) else { return };
        let is_own = is_own_code(pc);
        self.state = match self.state {
            State::AtTrampoline => State::AfterTrampoline(number + 1),
            State::AfterTrampoline(_) if signals::is_entry(pc) => State::AtTrampoline,
            State::AfterTrampoline(first) if is_own => {
                if let Some(run) = self.hidden_ranges.get_mut(usize::from(self.known)) {
                    *run = [first, number + 1];
                }
                State::AfterTrampoline(first)
            }
            State::AfterTrampoline(_) if is_libc(pc) => self.state,
            State::Before | State::Program | State::AfterTrampoline(_) => {
                let is_run = self.hidden_ranges.get(usize::from(self.known)).is_some_and(|run| run[1] != 0);
                self.known += u8::from(is_run);
                if signals::is_entry(pc) { State::AtTrampoline } else { State::Program }
            }
        };
    }

    /// Starts the second pass. If the first pass never met the caller's frame, all frames count.
    pub(super) fn start_second_pass(&mut self) {
        self.state = if self.state == State::Before { State::Program } else { State::Before };
        self.frames = 0;
    }

    /// Second pass: whether the program gets to see the next frame. Frames before the caller's are always hidden,
    /// relive's other frames only if `hides_frames` is set.
    pub(super) fn is_visible(&mut self, pc: usize, caller: usize, hides_frames: bool) -> bool {
        let Some(number) = self.count(pc, caller) else { return false };
        let is_hidden =
            is_own_code(pc) || self.hidden_ranges.iter().any(|&[first, end]| (first..end).contains(&number));
        !hides_frames || !is_hidden
    }
}
