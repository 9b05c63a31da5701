//! The steps of operations that open and close streams.
//!
//! A closed stream must not be accessed again. Its last event is taken after the real call, when its memory may already
//! have been reused.

use super::stream::{self, File};
use super::{Operating, RUNNING, START, STREAM, WAITS, end, list, waiting, watch};
use crate::libc_state::multithreaded_mode;
use crate::processes::popen;
use core::ffi::CStr;
use relive_order::Kind;
use relive_rt::Mode;
use relive_rt::environment::ordering::io::{self, IoSync};
use relive_rt::gate::kernel_clock;
use relive_rt::gate::steering::steering;
use relive_sys::linux::constants::open::{AT_FDCWD, O_APPEND, O_CREAT, O_EXCL, O_RDWR, O_TRUNC, O_WRONLY};

/// Slot of [`crate::variadic::Call::own`]: nonzero if the stream being closed could block.
const COULD_BLOCK: usize = 5;

/// The flags with which `fopen` opens a file in this `mode`.
fn flags_of(mode: &CStr) -> u32 {
    let flags = |letter: &u8| match letter {
        b'w' => O_WRONLY | O_CREAT | O_TRUNC,
        b'a' => O_WRONLY | O_CREAT | O_APPEND,
        b'+' => O_RDWR,
        b'x' => O_EXCL,
        _ => 0,
    };
    mode.to_bytes().iter().take_while(|&&letter| letter != b',').fold(0, |all, letter| all | flags(letter))
}

pub(super) fn opens(call: &mut Operating, by_name: bool) -> usize {
    let how = call.frame.args[1] as *const u8;
    // SAFETY: the program's second argument is the mode string.
    let of_stream = by_name.then(|| unsafe { IoSync::of_stream(call.frame.args[0], how) });
    let io_sync = of_stream.unwrap_or(IoSync::NOTHING);
    if call.state == START {
        call.state = RUNNING;
        (call.own[STREAM], call.own[WAITS]) = (0, 0);
        if by_name && !how.is_null() {
            // SAFETY: as above.
            steering().uses_file(AT_FDCWD, call.frame.args[0], flags_of(unsafe { CStr::from_ptr(how.cast()) }));
        }
        io_sync.before(call.frame.pc);
        kernel_clock::may_wake();
        watch(call, core::ptr::null_mut());
        return call.subject.real.address();
    }
    end(call);
    let stream = call.frame.result as File;
    if !stream.is_null() {
        if by_name {
            // SAFETY: the call has opened the file at this path.
            unsafe { steering().opened(call.frame.args[0], stream::descriptor(stream)) };
        }
        if waiting::can_wait(stream) {
            kernel_clock::may_have_waited();
        }
        list::join(stream, call.frame.pc);
    }
    io_sync.after(0, call.frame.pc);
    0
}

pub(super) fn closes(call: &mut Operating, argument: usize) -> usize {
    if call.state == START {
        let of_process = popen::close_function(call.frame.args[argument] as _);
        if of_process == 0 {
            return begin_close(call, argument);
        }
        call.state = RUNNING;
        (call.own[STREAM], call.own[WAITS], call.own[COULD_BLOCK]) = (0, 0, 0);
        watch(call, core::ptr::null_mut());
        return of_process;
    }
    let stream = end_close(call);
    if !stream.is_null() {
        stream::event(Kind::StreamUnlock, stream, call.frame.pc);
    }
    0
}

pub(super) fn reopens(call: &mut Operating, argument: usize) -> usize {
    if call.state == START {
        return begin_close(call, argument);
    }
    let stream = end_close(call);
    if !stream.is_null() {
        stream::unlock(stream, stream::Locker::Stdio, call.frame.pc);
    }
    list::join(call.frame.result as File, call.frame.pc);
    0
}

/// Starts the last pair of events on a stream that is being closed.
fn begin_close(call: &mut Operating, argument: usize) -> usize {
    let stream = call.frame.args[argument] as File;
    call.state = RUNNING;
    (call.own[STREAM], call.own[WAITS]) = (0, 0);
    if multithreaded_mode() != Mode::Off {
        list::unlink_for_close(stream, call.frame.pc);
        call.own[STREAM] = stream as usize;
    }
    kernel_clock::may_wake();
    call.own[COULD_BLOCK] = usize::from(waiting::can_wait(stream));
    if call.own[COULD_BLOCK] != 0 && io::is_ordered() {
        // The close flushes the buffer, and the reader then sees end of file.
        io::release(stream::descriptor(stream) as usize, call.frame.pc);
    }
    waiting::forget(stream);
    steering().closed(stream::descriptor(stream));
    watch(call, stream);
    call.subject.real.address()
}

/// Ends what [`begin_close`] started. Returns the stream that was locked, or null.
fn end_close(call: &mut Operating) -> File {
    let stream = core::mem::take(&mut call.own[STREAM]) as File;
    end(call);
    if call.own[COULD_BLOCK] != 0 {
        kernel_clock::may_have_waited();
    }
    stream
}
