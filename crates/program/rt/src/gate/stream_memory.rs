//! Reports to the race detector which of the caller's memory a stream operation reads or writes.
//!
//! Inside libc the detector sees only the memory copying functions, and libc copies small amounts byte by byte.

use super::operation::Action;
use core::ffi::{CStr, c_char};
use relive_sys::linux::constants::PAGE;

/// How a function uses the buffer in its first argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Memory {
    /// Reads a string.
    ReadsString,
    /// Reads an array, with the element size in the second argument and the count in the third.
    ReadsElements,
    /// Writes a string, unless the function returns null.
    WritesString,
    /// Writes as many elements as the function returns.
    WritesElements,
}

impl Memory {
    /// That of the function `name`.
    pub fn of(name: &[u8]) -> Option<Self> {
        match name {
            b"fputs" | b"_IO_fputs" | b"fputs_unlocked" | b"puts" | b"_IO_puts" => Some(Self::ReadsString),
            b"fwrite" | b"_IO_fwrite" | b"fwrite_unlocked" => Some(Self::ReadsElements),
            b"fgets" | b"_IO_fgets" | b"fgets_unlocked" | b"__fgets_chk" | b"__fgets_unlocked_chk" => {
                Some(Self::WritesString)
            }
            b"fread" | b"_IO_fread" | b"fread_unlocked" => Some(Self::WritesElements),
            _ => None,
        }
    }

    /// Reports the reads of a call with these arguments that is about to run.
    pub fn begins(self, [start, size, count]: [usize; 3]) {
        match self {
            Self::ReadsString if start >= PAGE => Action::Reads(start, string(start)).report(),
            Self::ReadsElements => Action::Reads(start, size.saturating_mul(count)).report(),
            _ => {}
        }
    }

    /// Reports the writes of a call that has returned.
    pub fn ends(self, [start, size, _]: [usize; 3], result: usize) {
        match self {
            Self::WritesString if result != 0 => Action::Writes(start, string(start)).report(),
            Self::WritesElements if result != 0 => Action::Writes(start, size.saturating_mul(result)).report(),
            _ => {}
        }
    }
}

/// The length of a string, including its NUL.
fn string(start: usize) -> usize {
    // SAFETY: libc has just written this string, or the program passed it as one and libc reads it too.
    unsafe { CStr::from_ptr(start as *const c_char) }.to_bytes_with_nul().len()
}
