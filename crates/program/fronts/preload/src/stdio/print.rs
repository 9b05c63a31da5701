//! Prints to `stdout` and `stderr` in the replay of a rebuilt program with a recorded environment.
//!
//! These are the only stream operations that may run without having been recorded. `prints`
//! explains why that works.

use super::stream::{self, File};
use super::{Operating, RUNNING, START, STREAM, Shape, begin_common, end, real, stderr, stdout, waiting};
use crate::libc_state::multithreaded_mode;
use relive_order::Kind;
use relive_rt::Mode;
use relive_rt::environment::dispatch::passthrough;
use relive_rt::environment::output::prints;
use relive_rt::gate::replay;
use relive_rt::state::control;
use relive_sys::interpose::trampoline::Frame;
use relive_trace::record::Print;

/// Slots of `Call::own`: the stream whose pair of events has begun, or 0; the stream that an added print has locked, or
/// 0; and whether that stream was temporarily made unbuffered.
const ORDERED: usize = super::NEXT;
const ADDED: usize = super::WORST;
const BARE: usize = super::LIST;

/// Returns the mark that the trace stores for this operation on `stream`, if the operation is a print.
#[inline]
pub(super) fn mark_of(call: &Operating, stream: File) -> Option<Print> {
    let [output, error] = match call.subject.shape {
        Shape::Prints(_) => [Print::Output, Print::Error],
        Shape::Flushes if call.state <= RUNNING => [Print::FlushOutput, Print::FlushError],
        _ => return None,
    };
    // SAFETY: these are libc's variables, which the real operation reads too.
    let known = unsafe { [(stdout, output), (stderr, error)] };
    known.into_iter().find(|&(known, _)| known == stream && control::has_environment()).map(|(_, print)| print)
}

/// The steps of a print that may have been added.
#[cold]
pub(super) fn step(call: &mut Operating, stream: File, print: Print) -> usize {
    if call.state == START {
        call.state = RUNNING;
        begin(call, stream, print);
        return call.subject.real.address();
    }
    if call.own[ADDED] == 0 {
        end(call);
    } else {
        end_added(call);
    }
    if call.own[ORDERED] != 0 {
        stream::event(Kind::StreamUnlock, call.own[ORDERED] as File, call.frame.pc);
    }
    0
}

fn begin(call: &mut Operating, stream: File, print: Print) {
    (call.own[STREAM], call.own[ORDERED], call.own[ADDED]) = (0, 0, 0);
    let has_events = multithreaded_mode() != Mode::Off && stream::is_ordered(stream);
    let is_recorded = if has_events {
        prints::is_next_operation(print)
    } else {
        // Without events, only its system calls identify a print, and writes may happen at any time.
        !waiting::wants_buffer(stream) || prints::is_next_buffer(print)
    };
    if !is_recorded {
        return begin_added(call, stream);
    }
    if has_events {
        // Take the event without the lock. The event order already excludes other recorded operations. The lock would
        // also block added prints, while this thread may be waiting for their threads' next events.
        stream::event(Kind::StreamLock, stream, call.frame.pc);
        call.own[ORDERED] = stream.addr();
    }
    begin_common(call, stream);
}

fn begin_added(call: &mut Operating, stream: File) {
    unsafe extern "C" fn unwound(frame: *mut Frame) {
        // SAFETY: a frame that is registered here is the first field of its `Call`.
        end_added(unsafe { &mut *frame.cast::<Operating>() });
    }
    // SAFETY: the stream is `stdout` or `stderr`, which the program is about to use.
    unsafe {
        if real::ftrylockfile(stream) != 0 {
            replay::set_blocked(true, call.frame.pc);
            real::flockfile(stream);
            replay::set_blocked(false, call.frame.pc);
        }
    }
    // The buffer comes from the heap, so it must be allocated at the same point as in the recording.
    let bare = waiting::wants_buffer(stream);
    if bare {
        waiting::do_without_buffer(stream);
    }
    (call.own[ADDED], call.own[BARE]) = (stream.addr(), usize::from(bare));
    passthrough::set_passthrough(true);
    call.frame.watch(unwound);
}

fn end_added(call: &mut Operating) {
    let stream = call.own[ADDED] as File;
    call.frame.unwatch();
    passthrough::set_passthrough(false);
    if call.own[BARE] != 0 {
        waiting::want_buffer_again(stream);
    }
    // SAFETY: `begin_added` locked it.
    unsafe { real::funlockfile(stream) };
}
