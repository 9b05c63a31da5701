//! Interceptors of stdio. Each operation takes a pair of events on its stream, around the real operation and under the
//! stream's own lock, which the program can also take. So an operation may block, or run a callback that synchronises,
//! while other threads continue.
//!
//! ```text
//! recording: flockfile ─▶ StreamLock ─▶ operation ─▶ StreamUnlock ─▶ funlockfile
//! replaying: StreamLock (flockfile) ─▶ operation ─▶ StreamUnlock (funlockfile)
//! ```
//!
//! A process that has never had a second thread has nothing to order and takes no events. The one case that this gets
//! wrong is a stream callback that creates the first thread, because its operation began without an event.
//!
//! If a cancellation or a callback's exception unwinds an operation, the trampoline's unwind callback ends the pair.

pub(crate) mod closing;
pub(crate) mod list;
mod memory;
mod message;
mod open_close;
mod print;
mod real;
mod stream;
mod symbols;
mod waiting;

use crate::libc_state::{multithreaded_mode, thread_mode};
use crate::real::Real;
use crate::variadic::{Call, steps};
use crate::{cancel, mpi};
use core::sync::atomic::Ordering;
use list::Filter;
use relive_order::Kind;
use relive_rt::Mode;
use relive_rt::environment::ordering::io;
use relive_rt::gate::{imposed, kernel_clock, record, replay};
use relive_rt::state::object_clock::{Internal, internal};
use relive_rt::state::{control, replay_options, thread};
use relive_sys::interpose::trampoline::{FORCED, Frame};
use stream::File;

/// How an operation uses streams.
#[derive(Clone, Copy, Debug)]
enum Shape {
    /// Operates on one stream.
    On(Which),
    /// `getc`
    GetsByte,
    /// `ungetc`
    ReturnsByte,
    /// Writes bytes to one stream.
    Prints(Which),
    /// Operates without locking on one stream that the program has locked or owns.
    Bare(Which),
    /// Opens a stream, by a file name or otherwise.
    Opens { by_name: bool },
    /// Closes the stream in this argument.
    Closes(usize),
    /// Closes the stream in this argument and opens another in its place.
    Reopens(usize),
    /// `fflush`, of one stream or all.
    Flushes,
    /// Flushes all output streams that match the filter, then calls the real function if `also_real` is set.
    All { filter: Filter, also_real: bool },
    /// `perror`
    Explains,
    /// Writes a message to `stderr` and exits with the status in the first argument.
    Dies,
    /// `error`: flushes `stdout`, writes a message to `stderr`, and exits if the first argument is nonzero.
    Reports,
}

/// Which stream an operation uses.
#[derive(Clone, Copy, Debug)]
enum Which {
    Argument(usize),
    Input,
    Output,
    Error,
}

/// Static data of an entry point.
#[derive(Debug)]
struct Operation {
    real: Real,
    shape: Shape,
    /// Number of named arguments, for a variadic function.
    fixed: u32,
}

type Operating = Call<Operation>;

/// Slots of [`Call::own`].
const STREAM: usize = 0;
const NEXT: usize = 1;
const WORST: usize = 2;
const LIST: usize = 3;
const CANCELLED: usize = 4;
/// Values of the `CANCELLED` slot: the recording was cancelled on entry to the operation, or after its initial events.
const AT_ONCE: usize = 1;
const INSIDE: usize = 2;
const AT: usize = 5;
const REST: usize = 6;
const WAITS: usize = 7;

/// Values of [`Call::state`].
const START: usize = 0;
const RUNNING: usize = 1;
const FINISHED: usize = 2;
const FLUSHED: usize = 3;

unsafe extern "C" {
    static stdin: File;
    static stdout: File;
    static stderr: File;
}

steps!(plain, step);
steps!(variadic counted, step_variadic);
steps!(variadic c23, step_c23);

unsafe extern "C" fn step_variadic(call: *mut Operating) -> usize {
    // SAFETY: `call` is the live frame that the variadic assembly entry set up.
    unsafe {
        if (*call).state == START {
            pass_list(call);
        }
        step(call)
    }
}

/// Replaces the variable arguments by a `va_list`.
unsafe fn pass_list(call: *mut Operating) {
    // SAFETY: the caller passes the frame of a variadic entry.
    unsafe {
        let fixed = (*call).subject.fixed;
        (*call).frame.args[fixed as usize] = Call::list(call, fixed);
    }
}

/// For the `__isoc23_*` functions, which have no events in older traces. `fixed` is 0 for those that take a `va_list`.
unsafe extern "C" fn step_c23(call: *mut Operating) -> usize {
    // SAFETY: `call` is the live frame that the variadic assembly entry set up.
    unsafe {
        if (*call).state == START && (*call).subject.fixed != 0 {
            pass_list(call);
        }
        match (*call).state {
            START if !crate::newer::is_supported_by_trace() => {
                (*call).state = FINISHED;
                (*call).subject.real.address()
            }
            FINISHED => 0,
            _ => step(call),
        }
    }
}

unsafe extern "C" fn step(call: *mut Operating) -> usize {
    // SAFETY: `call` is the live frame that the assembly entry set up.
    let call = unsafe { &mut *call };
    if call.state == START
        && mpi::is_absent_in_replay()
        && mpi::defers_buffering(call.subject.real.name(), &call.frame.args)
    {
        call.frame.result = 0;
        return 0;
    }
    let shape = call.subject.shape;
    match shape {
        Shape::On(which) | Shape::Prints(which) => on(call, which),
        Shape::GetsByte if within_buffer(call, |[stream, ..]| waiting::take_byte(stream as File)) => 0,
        Shape::ReturnsByte
            if within_buffer(call, |[byte, stream, ..]| waiting::return_byte(stream as File, byte as i32)) =>
        {
            0
        }
        Shape::ReturnsByte => on(call, Which::Argument(1)),
        Shape::GetsByte => on(call, Which::Argument(0)),
        Shape::Bare(which) => bare(call, which),
        Shape::Opens { by_name } => open_close::opens(call, by_name),
        Shape::Closes(argument) => open_close::closes(call, argument),
        Shape::Reopens(argument) => open_close::reopens(call, argument),
        Shape::Flushes if call.state == START && call.frame.args[0] != 0 => on(call, Which::Argument(0)),
        Shape::Flushes if call.state == RUNNING => on(call, Which::Argument(0)),
        Shape::Flushes => all(call, Filter::Pending, false),
        Shape::All { filter, also_real } => all(call, filter, also_real),
        Shape::Explains => message::explains(call),
        Shape::Dies => message::dies(call),
        Shape::Reports => message::reports(call),
    }
}

#[inline(always)]
fn on(call: &mut Operating, which: Which) -> usize {
    if replay_options::prints_may_be_added()
        && thread_mode() == Mode::Replay
        && let Some(print) = print::mark_of(call, stream_of(call, which))
    {
        return print::step(call, stream_of(call, which), print);
    }
    if call.state == START {
        call.state = RUNNING;
        begin(call, stream_of(call, which));
        memory::begins(call);
        return call.subject.real.address();
    }
    memory::ends(call);
    end(call);
    0
}

/// Does all of a `getc` or `ungetc` that takes no event and cannot block. Parsers call them for each byte of their input.
///
/// A recording of the environment must run libc's code, as its replay will.
#[inline(always)]
fn within_buffer(call: &mut Operating, operation: impl FnOnce([usize; 6]) -> Option<u8>) -> bool {
    if call.state != START || thread_mode() != Mode::Record || control::has_environment() {
        return false;
    }
    if let Some(thread) = thread::current_if_known().filter(|thread| thread.was_always_single_threaded())
        && let Some(byte) = operation(call.frame.args)
    {
        thread.count_call();
        record::deliver_deferred_signals();
        call.frame.result = byte.into();
        return true;
    }
    false
}

fn stream_of(call: &Operating, which: Which) -> File {
    // SAFETY: these are libc's variables. Reading them races with the program's changes just as the real operation
    // does.
    unsafe {
        match which {
            Which::Argument(index) => call.frame.args[index] as File,
            Which::Input => stdin,
            Which::Output => stdout,
            Which::Error => stderr,
        }
    }
}

/// Starts the pair of events on a stream, if its operations are ordered.
#[inline(always)]
fn begin(call: &mut Operating, stream: File) {
    call.own[STREAM] = 0;
    if multithreaded_mode() != Mode::Off && stream::is_ordered(stream) && !stream::is_added() {
        stream::lock(stream, stream::Locker::Stdio, call.frame.pc);
        stream::mark(print::mark_of(call, stream));
        call.own[STREAM] = stream as usize;
    }
    begin_common(call, stream);
}

/// The start of every operation, whether or not it takes events on its stream.
#[inline(always)]
fn begin_common(call: &mut Operating, stream: File) {
    call.own[WAITS] = 0;
    if thread_mode() != Mode::Off && waiting::can_wait(stream) {
        kernel_clock::may_wake();
        let is_io_ordered = io::is_ordered();
        if is_io_ordered && waiting::may_write(stream) {
            // It is not known yet whether the buffer will be flushed, so assume that it will.
            io::release(stream::descriptor(stream) as usize, call.frame.pc);
        }
        [call.own[AT], call.own[REST]] = waiting::BufferState::see(stream).words();
        call.own[WAITS] = stream as usize | usize::from(is_io_ordered);
    }
    watch(call, stream);
}

/// Enters the cancellation point. If the operation was cancelled in the recording, replay requests the cancellation
/// before the real call, so that the call leaves the same data in the stream's buffer.
#[inline(always)]
fn watch(call: &mut Operating, stream: File) {
    // SAFETY: this is the trampoline's frame, which is left in `end` or by `unwound`.
    let at_once = unsafe { cancel::enter(&raw mut call.frame, unwound) };
    // An operation's initial events come from allocating the stream's buffer.
    let may = !at_once && relive_rt::mode() == Mode::Replay && waiting::has_no_buffer(stream);
    // SAFETY: `cancel::enter` was called above.
    let inside = may && unsafe { cancel::is_cancelled_inside(&raw mut call.frame) };
    call.own[CANCELLED] = usize::from(at_once) * AT_ONCE + usize::from(inside) * INSIDE;
    if at_once || inside {
        // SAFETY: a thread may cancel itself. Deferred cancellation only sets a flag.
        unsafe { crate::real::cancel(crate::real::thread_self()) };
    }
}

/// Ends what [`begin`] started.
#[inline(always)]
fn end(call: &mut Operating) {
    // SAFETY: `watch` entered the cancellation point.
    unsafe { cancel::leave(&raw mut call.frame) };
    end_pair(call, true);
}

/// Ends the pair of events. `returned` is false if the operation is being unwound.
#[inline(always)]
fn end_pair(call: &mut Operating, returned: bool) {
    let waits = core::mem::take(&mut call.own[WAITS]);
    let (is_io_ordered, waits) = (waits & 1 != 0, (waits & !1) as File);
    if !waits.is_null() && waiting::BufferState::from_words([call.own[AT], call.own[REST]]).differs(waits) {
        kernel_clock::may_have_waited();
        if is_io_ordered && returned && waiting::may_read(waits) {
            io::acquire(call.frame.pc);
        }
    }
    let stream = core::mem::take(&mut call.own[STREAM]) as File;
    if !stream.is_null() {
        stream::unlock(stream, stream::Locker::Stdio, call.frame.pc);
    }
}

/// Called when a cancellation or an exception unwinds the real operation.
unsafe extern "C" fn unwound(frame: *mut Frame) {
    // SAFETY: a frame that is registered here is the first field of its `Call`.
    let call = unsafe { &mut *frame.cast::<Operating>() };
    // SAFETY: `watch` entered the cancellation point.
    let acts = call.frame.result & FORCED != 0 && unsafe { cancel::unwinding(frame) };
    if acts && let Some(thread) = thread::current_if_known() {
        // Everything that follows is ordered after the cancellation request.
        thread.join_clock(internal(Internal::Signals).clock.load(Ordering::Acquire));
    }
    if call.own[CANCELLED] == INSIDE {
        cancel::consume_cancel_record();
    }
    // The serial level must not count the calls into libc, which a replay makes at other moments.
    relive_sys::interpose::runtime_stack::with(|| {
        end_pair(call, false);
        match call.subject.shape {
            Shape::Flushes | Shape::All { .. } if call.state == FLUSHED => leave_list(call),
            Shape::Reports => message::free(call),
            Shape::Explains => message::unlock_list(call),
            _ => {}
        }
    });
    if acts {
        cancel::record_cancelled();
    } else if call.own[CANCELLED] != 0 {
        cancelled_again(call.frame.pc);
    }
}

fn leave_list(call: &Operating) {
    imposed::announce();
    list::leave(call.own[LIST], call.frame.pc);
}

/// Replays the event that follows a cancellation.
fn cancelled_again(pc: usize) {
    if let Some(thread) = thread::current_if_known() {
        thread.ending.set(true);
        replay::enter(Kind::ThreadExit, pc);
        replay::leave(Kind::ThreadExit, &[internal(Internal::Signals)], false);
    }
}

/// The steps of an operation that does not lock its stream.
#[inline(always)]
fn bare(call: &mut Operating, which: Which) -> usize {
    if call.state == START {
        call.state = RUNNING;
        call.own[STREAM] = 0;
        begin_common(call, stream_of(call, which));
        memory::begins(call);
        return call.subject.real.address();
    }
    memory::ends(call);
    end(call);
    0
}

fn all(call: &mut Operating, filter: Filter, also_real: bool) -> usize {
    match call.state {
        START if multithreaded_mode() == Mode::Off => {
            call.state = FINISHED;
            kernel_clock::may_wake();
            return call.subject.real.address();
        }
        START => {
            call.state = FLUSHED;
            call.own = [0; 8];
            imposed::wait_and_announce(call.frame.pc);
            call.own[LIST] = list::enter(call.frame.pc);
        }
        FLUSHED => {
            if call.frame.result as u32 == u32::MAX {
                call.own[WORST] = usize::MAX;
            }
            end(call);
        }
        _ => {
            kernel_clock::may_have_waited();
            return 0;
        }
    }
    while let Some(stream) = list::nth_output_stream(call.own[NEXT]) {
        call.own[NEXT] += 1;
        begin(call, stream);
        if filter.wants(stream) {
            call.frame.args[0] = stream as usize;
            return real::at::fflush_unlocked.address();
        }
        end(call);
    }
    leave_list(call);
    call.frame.result = call.own[WORST];
    call.state = FINISHED;
    if also_real { call.subject.real.address() } else { 0 }
}
