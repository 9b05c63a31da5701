//! Where `CPython` keeps its threads, frames and code objects.
//!
//! Since 3.13 `_PyRuntime` begins with a table of these offsets for debuggers, and only their positions in it are listed
//! here. The offsets of older versions no longer change.

use crate::process::Process;

const COOKIE: u64 = u64::from_le_bytes(*b"xdebugpy");

#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    pub(super) is_free_threaded: bool,
    /// The size of `PyObject`, whose last word is the type.
    pub(super) header: u64,
    /// In a class, after the header: the keys of the attributes of its instances.
    pub(super) shared_keys: u64,
    /// In `_PyRuntime`.
    pub(super) finalising: u64,
    pub(super) interpreters: u64,
    /// In an interpreter.
    pub(super) sys: u64,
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
    pub(super) locals: u64,
    /// Its `owner`, or in 3.11 `is_entry`.
    pub(super) entry_mark: u64,
    /// In a code object.
    pub(super) file: u64,
    pub(super) name: u64,
    pub(super) lines: u64,
    pub(super) first_line: u64,
    pub(super) bytecode: u64,
    pub(super) local_names: u64,
    pub(super) copies: Option<Copies>,
}

/// Since 3.14, each thread of a free-threaded build executes its own copy of the bytecode.
#[derive(Clone, Copy, Debug)]
pub(super) struct Copies {
    /// In a code object.
    pub(super) array: u64,
    /// In a frame.
    pub(super) index: u64,
}

impl Layout {
    /// `runtime` is the address of `_PyRuntime`.
    pub(super) fn of(process: &Process<'_>, minor: u64, runtime: u64) -> Option<Self> {
        let table = if minor >= 13 { debug_offsets(process, runtime)? } else { [0; _] };
        // Each row has the offsets in 3.11 and 3.12, and then the positions in the tables of 3.13, 3.14 and 3.15.
        let offset = |offsets: [u64; 2], positions: [usize; 3]| match minor {
            11..=12 => Some(offsets[minor as usize - 11]),
            13..=15 => Some(table[positions[minor as usize - 13]]),
            _ => None,
        };
        let is_free_threaded = table[2] != 0;
        Some(Self {
            is_free_threaded,
            header: if is_free_threaded { 32 } else { 16 },
            shared_keys: match minor {
                11 => 856,
                12..=14 => 864,
                _ => 872,
            },
            finalising: offset([24, 24], [4, 4, 4])?,
            interpreters: offset([40, 40], [5, 5, 5])?,
            sys: offset([904, 352], [12, 13, 13])?,
            threads: offset([16, 72], [9, 9, 9])?,
            next_thread: offset([8, 8], [21, 24, 24])?,
            thread_id: offset([152, 136], [24, 27, 30])?,
            frame: offset([56, 56], [23, 26, 26])?,
            previous: offset([48, 8], [29, 32, 40])?,
            code: offset([32, 0], [30, 33, 41])?,
            instruction: offset([56, 56], [31, 34, 42])?,
            locals: offset([72, 72], [32, 35, 43])?,
            entry_mark: offset([68, 70], [33, 36, 44])?,
            file: offset([112, 112], [35, 40, 48])?,
            name: offset([120, 120], [36, 41, 49])?,
            lines: offset([136, 136], [38, 43, 51])?,
            first_line: offset([72, 68], [39, 44, 52])?,
            bytecode: offset([184, 192], [43, 48, 56])?,
            local_names: offset([96, 96], [41, 46, 54])?,
            copies: match minor {
                14 if is_free_threaded => Some(Copies { array: table[49], index: table[38] }),
                15 if is_free_threaded => Some(Copies { array: table[57], index: table[46] }),
                _ => None,
            },
        })
    }
}

/// The start of `_Py_DebugOffsets`.
fn debug_offsets(process: &Process<'_>, runtime: u64) -> Option<[u64; 64]> {
    let table: [u64; 64] = process.words(runtime, 64).try_into().ok()?;
    (table[0] == COOKIE).then_some(table)
}
