//! The steps of `perror`, and of `err`, `error` and related functions, which write to `stderr` and may exit.
//!
//! Each consists of several stream operations. libc would call its internal `exit`, which bypasses the interceptor, so
//! the intercepted `exit` is called here instead.

use super::{FLUSHED, LIST, Operating, RUNNING, START, Which, begin, end, list, on, real, stderr, stream_of};
use crate::real::allow_cancellation;
use core::ffi::{CStr, c_char, c_int, c_uint};
use relive_rt::{Mode, mode};
use relive_sys::linux::syscall;

/// Slots of [`crate::variadic::Call::own`].
const STATUS: usize = 1;
const BUFFER: usize = 2;
const LENGTH: usize = 3;
/// A bit above the `int` in [`STATUS`]: `error` has disabled cancellation, as glibc's does.
const DISABLED: usize = 1 << 32;

pub(super) fn explains(call: &mut Operating) -> usize {
    if call.state == START {
        call.own[LIST] = list::lock_for_perror(stream_of(call, Which::Error)).into();
    }
    let next = on(call, Which::Error);
    if next == 0 {
        unlock_list(call);
    }
    next
}

pub(super) fn unlock_list(call: &Operating) {
    if call.own[LIST] != 0 {
        // SAFETY: `explains` has taken the lock.
        unsafe { real::list_unlock() };
    }
}

pub(super) fn dies(call: &mut Operating) -> usize {
    if call.state == START {
        call.own[STATUS] = call.frame.args[0];
        call.frame.args.copy_within(1..3, 0);
        return on(call, Which::Error);
    }
    end(call);
    call.frame.args[0] = call.own[STATUS];
    crate::exit_handlers::exit as *const () as usize
}

/// The steps of `error` and `error_at_line`. The real functions write to `stdout` and `stderr` in one call, which no
/// pair of events on one stream can cover. So the message is composed here and written with one operation per stream.
/// If the program has customised `error` (`error_print_progname`, `error_one_per_line` or a wide `stderr`), the real
/// function is used.
pub(super) fn reports(call: &mut Operating) -> usize {
    match call.state {
        START => {
            // A replay cancels only where its recording did.
            let has_disabled = mode() != Mode::Replay && allow_cancellation(false);
            call.own[STATUS] = call.frame.args[0] as u32 as usize | (usize::from(has_disabled) * DISABLED);
            call.state = if is_usual() && compose(call) {
                COMPOSED
            } else {
                format_message(call);
                RUNNING
            };
            begin(call, stream_of(call, Which::Output));
            call.frame.args[0] = stream_of(call, Which::Output) as usize;
            real::at::fflush.address()
        }
        RUNNING => {
            end(call);
            call.state = FLUSHED;
            begin(call, stream_of(call, Which::Error));
            call.frame.args[0] = 0;
            call.subject.real.address()
        }
        COMPOSED => {
            end(call);
            call.state = WRITTEN;
            begin(call, stream_of(call, Which::Error));
            // SAFETY: the program only reads this libc counter, and the stream's lock is held.
            unsafe { error_message_count += 1 };
            call.frame.args[0] = call.own[BUFFER];
            call.frame.args[1] = stream_of(call, Which::Error) as usize;
            real::at::fputs.address()
        }
        WRITTEN => {
            call.state = FLUSHED;
            call.frame.args[0] = stream_of(call, Which::Error) as usize;
            real::at::fflush.address()
        }
        _ => {
            end(call);
            free(call);
            call.frame.args[0] = call.own[STATUS] & !DISABLED;
            if call.frame.args[0] != 0 {
                return crate::exit_handlers::exit as *const () as usize;
            }
            if call.own[STATUS] & DISABLED != 0 {
                allow_cancellation(true);
            }
            0
        }
    }
}

/// Additional values of `Call::state` for `error`.
const COMPOSED: usize = 4;
const WRITTEN: usize = 5;

unsafe extern "C" {
    static program_invocation_name: *const c_char;
    static error_print_progname: usize;
    static error_one_per_line: c_int;
    static mut error_message_count: c_uint;
}

/// Whether the program has left the behaviour of `error` unchanged.
fn is_usual() -> bool {
    // SAFETY: these are libc's variables. Reading them races with the program's changes just as the real function does.
    unsafe {
        error_print_progname == 0
            && error_one_per_line == 0
            && !program_invocation_name.is_null()
            && real::fwide(stderr, 0) <= 0
    }
}

/// Maximum bytes for a line number and for the text of an error number.
const NUMBER: usize = 16;
const REASON: usize = 1024;
/// Bytes for the separators and the terminator.
const PUNCTUATION: usize = 8;

/// Composes the whole message of `error`, or of `error_at_line` with its file and line. Returns false if memory runs
/// out.
fn compose(call: &mut Operating) -> bool {
    let fixed = call.subject.fixed as usize;
    let [_, number, file, line, ..] = call.frame.args;
    let format = call.frame.args[fixed - 1] as *const c_char;
    // SAFETY: the strings, format and arguments are the program's. The `va_list` is rebuilt for each pass.
    unsafe {
        let name = CStr::from_ptr(program_invocation_name).to_bytes();
        let file = (fixed == 5 && file != 0).then(|| CStr::from_ptr(file as *const c_char).to_bytes());
        let size = real::vsnprintf(core::ptr::null_mut(), 0, format, Operating::list(call, call.subject.fixed));
        let Ok(size) = usize::try_from(size) else { return false };
        let bytes = name.len() + file.map_or(0, <[u8]>::len) + size + NUMBER + REASON + PUNCTUATION;
        let memory = syscall::mmap(bytes, syscall::MAP_PRIVATE_ANONYMOUS, -1, 0);
        if memory <= 0 {
            return false;
        }
        (call.own[BUFFER], call.own[LENGTH]) = (memory as usize, bytes);
        let mut text = Text { start: memory as *mut u8, length: 0 };
        text.push(name);
        text.push(b":");
        if let Some(file) = file {
            text.push(file);
            text.push(b":");
            text.push_number(line as u32);
            text.push(b":");
        }
        text.push(b" ");
        let list = Operating::list(call, call.subject.fixed);
        real::vsnprintf(text.end().cast(), size + 1, format, list);
        text.length += size;
        if number as c_int != 0 {
            let mut buffer = [0 as c_char; REASON];
            let reason = real::strerror_r(number as c_int, buffer.as_mut_ptr(), buffer.len());
            text.push(b": ");
            let reason = CStr::from_ptr(reason).to_bytes();
            text.push(&reason[..reason.len().min(REASON)]);
        }
        text.push(b"\n");
    }
    true
}

/// A string that grows in a zeroed mapping, and so is always NUL-terminated.
struct Text {
    start: *mut u8,
    length: usize,
}

impl Text {
    fn end(&self) -> *mut u8 {
        // SAFETY: the offset is within the mapping, which `compose` sizes for everything that it appends.
        unsafe { self.start.add(self.length) }
    }

    /// Appends `bytes`. The caller must have made the mapping large enough.
    unsafe fn push(&mut self, bytes: &[u8]) {
        // SAFETY: the caller guarantees the space, and the source is outside the mapping.
        unsafe { self.end().copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
        self.length += bytes.len();
    }

    unsafe fn push_number(&mut self, number: u32) {
        if number >= 10 {
            // SAFETY: guaranteed by the caller.
            unsafe { self.push_number(number / 10) };
        }
        // SAFETY: guaranteed by the caller.
        unsafe { self.push(&[b'0' + (number % 10) as u8]) };
    }
}

/// Replaces the format and its arguments by `%s` and the formatted message, because `error` has no `va_list` variant.
/// Uses the format itself as the message if memory runs out.
fn format_message(call: &mut Operating) {
    let fixed = call.subject.fixed;
    let format = call.frame.args[fixed as usize - 1] as *const c_char;
    let (mut message, mut length) = (format as usize, 0);
    // SAFETY: the format and arguments are the program's. The `va_list` is rebuilt for each pass.
    unsafe {
        let size = real::vsnprintf(core::ptr::null_mut(), 0, format, Operating::list(call, fixed));
        let bytes = usize::try_from(size).map_or(1, |s| s + 1);
        let memory = syscall::mmap(bytes, syscall::MAP_PRIVATE_ANONYMOUS, -1, 0);
        if memory > 0 {
            (message, length) = (memory as usize, bytes);
            real::vsnprintf(memory as *mut c_char, bytes, format, Operating::list(call, fixed));
        }
    }
    call.own[BUFFER] = message;
    call.own[LENGTH] = length;
    call.frame.args[fixed as usize - 1] = c"%s".as_ptr() as usize;
    call.frame.args[fixed as usize] = message;
}

pub(super) fn free(call: &Operating) {
    let length = call.own[LENGTH];
    if length != 0 {
        // SAFETY: `format_message` or `compose` created the mapping, and the real function has finished with it.
        unsafe { syscall::munmap(call.own[BUFFER], length) };
    }
}
