//! Where `CPython` keeps its threads, frames and code objects.
//!
//! Since 3.13 `_PyRuntime` begins with a table of these offsets for debuggers, and only their positions in it are listed
//! here. The offsets of older versions no longer change.

use crate::process::Process;

const COOKIE: u64 = u64::from_le_bytes(*b"xdebugpy");

#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    /// In `_PyRuntime`, and in an interpreter.
    pub(super) interpreters: u64,
    pub(super) threads: u64,
    /// In a thread state.
    pub(super) next_thread: u64,
    pub(super) thread_id: u64,
    /// Before 3.13 this leads to a `_PyCFrame`, which has the frame.
    pub(super) frame: u64,
    /// In a frame.
    pub(super) previous: u64,
    pub(super) code: u64,
    pub(super) instruction: u64,
    /// Its `owner`, or in 3.11 `is_entry`.
    pub(super) entry_mark: u64,
    /// In a code object.
    pub(super) file: u64,
    pub(super) name: u64,
    pub(super) lines: u64,
    pub(super) first_line: u64,
    pub(super) bytecode: u64,
}

impl Layout {
    /// `runtime` is the address of `_PyRuntime`.
    pub(super) fn of(process: &Process<'_>, minor: u64, runtime: u64) -> Option<Self> {
        let positions = match minor {
            11 => return Some(Self::from([40, 16, 8, 152, 56, 48, 32, 56, 68, 112, 120, 136, 72, 184])),
            12 => return Some(Self::from([40, 72, 8, 136, 56, 8, 0, 56, 70, 112, 120, 136, 68, 192])),
            13 => [5, 9, 21, 24, 23, 29, 30, 31, 33, 35, 36, 38, 39, 43],
            14 => [5, 9, 24, 27, 26, 32, 33, 34, 36, 40, 41, 43, 44, 48],
            15 => [5, 9, 24, 30, 26, 40, 41, 42, 44, 48, 49, 51, 52, 56],
            _ => return None,
        };
        let table: [u64; 64] = process.words(runtime, 64).try_into().ok()?;
        let [cookie, _, is_free_threaded, ..] = table;
        (cookie == COOKIE && is_free_threaded == 0)
            .then(|| Self::from(positions.map(|position: usize| table[position])))
    }
}

impl From<[u64; 14]> for Layout {
    fn from(offsets: [u64; 14]) -> Self {
        let [interpreters, threads, next_thread, thread_id, frame, rest @ ..] = offsets;
        let [previous, code, instruction, entry_mark, file, name, lines, first_line, bytecode] = rest;
        Self {
            interpreters,
            threads,
            next_thread,
            thread_id,
            frame,
            previous,
            code,
            instruction,
            entry_mark,
            file,
            name,
            lines,
            first_line,
            bytecode,
        }
    }
}
