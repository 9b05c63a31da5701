//! Reports to the race detector which of the caller's memory a stream operation reads or writes.
//!
//! Inside libc the detector sees only the memory copying functions, and libc copies small amounts byte by byte.
//! Accesses that a format string causes are not reported.

use super::Operating;
use super::stream::{File, descriptor};
use core::ffi::{CStr, c_char};
use relive_rt::gate::operation::{Action, are_accesses_wanted};
use relive_rt::gate::steering::steering;

/// How a function uses the caller's buffer.
enum Memory {
    /// Reads a string.
    ReadsString,
    /// Reads an array, with the element size in the second argument and the count in the third.
    ReadsElements,
    /// Writes a string, unless the function returns null.
    WritesString,
    /// Writes as many elements as the function returns.
    WritesElements,
}

/// How the function `name` uses its first argument.
fn of(name: &CStr) -> Option<Memory> {
    match name.to_bytes() {
        b"fputs" | b"_IO_fputs" | b"fputs_unlocked" | b"puts" | b"_IO_puts" => Some(Memory::ReadsString),
        b"fwrite" | b"_IO_fwrite" | b"fwrite_unlocked" => Some(Memory::ReadsElements),
        b"fgets" | b"_IO_fgets" | b"fgets_unlocked" | b"__fgets_chk" | b"__fgets_unlocked_chk" => {
            Some(Memory::WritesString)
        }
        b"fread" | b"_IO_fread" | b"fread_unlocked" => Some(Memory::WritesElements),
        _ => None,
    }
}

/// Reports the reads of an operation that is about to run.
pub(super) fn begins(call: &Operating) {
    if are_accesses_wanted() {
        let [start, size, count, ..] = call.frame.args;
        match of(call.subject.real.name()) {
            Some(Memory::ReadsString) => Action::Reads(start, string(start)).report(),
            Some(Memory::ReadsElements) => Action::Reads(start, size.saturating_mul(count)).report(),
            Some(Memory::WritesString | Memory::WritesElements) | None => {}
        }
    }
}

/// Reports the writes of an operation that has returned.
pub(super) fn ends(call: &Operating) {
    if steering().decides_reads() && matches!(of(call.subject.real.name()), Some(Memory::WritesElements)) {
        let [start, size, _, stream, ..] = call.frame.args;
        // SAFETY: `fread` has read this many elements from this live stream.
        unsafe { steering().has_read(descriptor(stream as File), start, size * call.frame.result, call.frame.pc) };
    }
    if are_accesses_wanted() {
        let [start, size, ..] = call.frame.args;
        match (of(call.subject.real.name()), call.frame.result) {
            (_, 0) | (None | Some(Memory::ReadsString | Memory::ReadsElements), _) => {}
            (Some(Memory::WritesString), _) => Action::Writes(start, string(start)).report(),
            (Some(Memory::WritesElements), count) => Action::Writes(start, size.saturating_mul(count)).report(),
        }
    }
}

/// The length of a string, including its NUL.
fn string(start: usize) -> usize {
    // SAFETY: libc has just written this string, or the program passed it as one and libc reads it too.
    unsafe { CStr::from_ptr(start as *const c_char) }.to_bytes_with_nul().len()
}
