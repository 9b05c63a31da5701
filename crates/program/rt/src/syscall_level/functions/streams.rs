//! Gives the race detector the effect of the lock that each function of glibc's stdio takes on its stream.
//!
//! The lock itself is inlined, and the thread may be preempted before, inside or after it. So each part of a call that runs
//! without a context switch counts as one critical section.

use super::layout::field;
use super::symbols::Variable;
use super::{STATE, operations};
use crate::gate::operation::Action;
use relive_order::Kind;

/// Which stream a function uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Which {
    Argument(usize),
    Standard(Variable),
}

impl Which {
    /// That of the function `name`, if it locks one.
    pub(super) fn of(name: &str) -> Option<Self> {
        let plain =
            ["__isoc99_", "__isoc23_", "__"].iter().find_map(|prefix| name.strip_prefix(prefix)).unwrap_or(name);
        let (plain, is_checked) = plain.strip_suffix("_chk").map_or((plain, false), |plain| (plain, true));
        Some(match plain {
            "fprintf" | "vfprintf" | "fwprintf" | "vfwprintf" | "fscanf" | "vfscanf" | "fwscanf" | "vfwscanf"
            | "fgetc" | "getc" | "getw" | "fgetwc" | "getwc" | "fflush" | "fseek" | "fseeko" | "ftell" | "ftello"
            | "rewind" | "fsetpos" | "fgetpos" | "setvbuf" | "setbuf" | "feof" | "ferror" | "clearerr" => {
                Self::Argument(0)
            }
            "fputs" | "fputc" | "putc" | "putw" | "fputwc" | "putwc" | "fputws" | "ungetc" | "ungetwc" => {
                Self::Argument(1)
            }
            "fgets" | "fgetws" | "getline" => Self::Argument(2 + usize::from(is_checked)),
            "fwrite" | "fread" | "getdelim" => Self::Argument(3 + usize::from(is_checked)),
            "printf" | "vprintf" | "wprintf" | "vwprintf" | "puts" | "putchar" | "putwchar" => {
                Self::Standard(Variable::Output)
            }
            "scanf" | "vscanf" | "wscanf" | "vwscanf" | "getchar" | "getwchar" => Self::Standard(Variable::Input),
            "perror" | "psignal" | "vwarn" | "vwarnx" | "error" | "error_at_line" => Self::Standard(Variable::Error),
            _ => return None,
        })
    }
}

/// A `FILE` that a thread uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stream(pub(super) u64);

impl Stream {
    fn word(self, offset: u64) -> u32 {
        field(self.0, offset, true)
    }

    /// The stream at `address`, unless there is none, or the program locks it itself.
    pub(super) fn at(address: u64) -> Option<Self> {
        const MAGIC: u32 = 0xFBAD;
        const USER_LOCK: u32 = 0x8000;
        let flags = field(address, 0, STATE.lock().streams.contains(&address));
        let is_stream = flags >> 16 == MAGIC;
        STATE.lock().streams.extend(is_stream.then_some(address));
        (is_stream && flags & USER_LOCK == 0).then_some(Self(address))
    }

    /// Its buffer, if its lock orders nothing else. As in `crates/program/fronts/preload/src/stdio/stream.rs`, that holds for
    /// output to a descriptor.
    fn unordered_buffer(self) -> Option<core::ops::Range<usize>> {
        const NO_READS: u32 = 4;
        const BYTES_MAX: usize = 1 << 16;
        let pointer = |offset| self.word(offset) as usize | (self.word(offset + 4) as usize) << 32;
        let is_output = self.word(0) & NO_READS != 0 && self.word(112).cast_signed() >= 0;
        Some(pointer(56)..pointer(64)).filter(|buffer| is_output && buffer.len() <= BYTES_MAX)
    }

    /// Called at the entry of a call, and when a run begins inside it.
    pub(super) fn lock(self) {
        if self.unordered_buffer().is_none() {
            operations::event(Kind::StreamLock, self.0);
        }
    }

    /// Called at the return of a call, and when a run ends inside it.
    pub(super) fn unlock(self) {
        if !self.leave_buffer() {
            operations::event(Kind::StreamUnlock, self.0);
        }
    }

    /// Ends the thread's use of a buffer that the lock protects without an edge. Returns whether there is one.
    pub(super) fn leave_buffer(self) -> bool {
        self.unordered_buffer().map(|buffer| Action::LeavesStreamBuffer(buffer).report()).is_some()
    }
}
