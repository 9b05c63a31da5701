//! Emulated system calls: the recording stores the result and the output buffers, and replay restores them without
//! calling the kernel.
//!
//! Nearly all calls that are not executed again in replay come here.

use super::{denied, output_size};
use crate::environment::code::jit;
use crate::environment::files::proc_exe;
use crate::environment::memory::shared_files::changed::Change;
use crate::environment::memory::{changes, locking, main_stack};
use crate::environment::ordering::timed_waits;
use crate::environment::process::new_thread;
use crate::environment::{output, signals};
use crate::gate::observer::observers;
use crate::gate::operation::{Action, are_accesses_wanted};
use crate::gate::replay::{self, syscalls as replayed};
use crate::scheduler::{self, inputs, slow_clocks, stalls};
use crate::state::control::{self, Mode};
use crate::state::program_memory::Program;
use crate::state::reserved_fds;
use crate::state::thread::Thread;
use crate::stream::writer;
use relive_patch::syscalls::program_call;
use relive_sys::linux::syscall::number::{DUP2, DUP3, GETTID};
use relive_syscall_table::{Before, Call, Output};

/// Makes the call. In a hunt with `--why`, its times and random bytes are logged, or are those of the failed run.
///
/// # Safety
/// The arguments must be valid for the system call.
unsafe fn make_call(row: &Call, number: usize, arguments: &[usize; 6]) -> isize {
    if !inputs::is_on() {
        // SAFETY: guaranteed by the caller.
        return unsafe { program_call::program_syscall(number, arguments) };
    }
    let mut given = *arguments;
    let mut deadline = [0; 2];
    let limit = inputs::Limit::of_call(row, &mut given, &mut deadline);
    // SAFETY: as above; a new deadline lives until this function returns.
    let result =
        slow_clocks::convert(row, number, &given, |real| unsafe { program_call::program_syscall(number, real) });
    if let (Some(limit), 0) = (limit, result) {
        limit.expire();
    }
    inputs::after_call(number, arguments, result)
}

/// Makes the call and records its result and outputs.
///
/// # Safety
/// The arguments must be valid for the system call.
unsafe fn record_call(
    thread: &Thread,
    row: &Call,
    number: usize,
    arguments: &[usize; 6],
    outputs: &[Output],
    before: &Before,
) -> isize {
    let mut shape = *arguments;
    let count_index = output_size::count_argument(row, number, arguments);
    if let Some(index) = count_index {
        shape[index] = output_size::real_count(number, arguments);
    }
    // SAFETY: guaranteed by the caller; after the call the kernel has written the output ranges.
    unsafe {
        let mut mask = signals::Mask::default();
        let given = mask.without_reserved(row, arguments);
        let writing = output::begin(thread, number, arguments);
        let pending = scheduler::footprint::before_call(number, arguments);
        let answered = proc_exe::read_link(number, arguments)
            .or_else(|| reserved_fds::emulate(number, &given, program_call::program_syscall));
        if matches!(number, DUP2 | DUP3) && reserved_fds::is_reserved(arguments[1]) {
            denied::report_reserved_descriptor(number);
        }
        let result = answered
            .or_else(|| denied::refuse_tsc_trap(number, arguments))
            .or_else(|| locking::answer(number, arguments))
            .unwrap_or_else(|| {
                let result = stalls::variations::apply(thread, number, &given, |given| make_call(row, number, given));
                proc_exe::fix_up(number, arguments, result)
            });
        jit::hide_tsc_trap(number, arguments, result);
        if let Some(pending) = pending {
            pending.finish(result);
        }
        let change = Change::of(number, arguments, result);
        let check = output::check(number, arguments, result);
        let progress = (result == 0 && row.is_timed_wait(arguments)).then(|| timed_waits::record_end(thread));
        writer::append_syscall(thread, number, result, &|visit| {
            if let Some(index) = count_index {
                visit(shape[index..].as_ptr().addr(), size_of::<usize>());
            }
            relive_syscall_table::written(outputs, &shape, before, result, &Program, visit);
            if let Some([address, length]) = change.as_ref().map(Change::range) {
                visit(address, length);
            }
            check.visit(visit);
            if let Some([address, length]) = progress.as_ref().map(timed_waits::Progress::range) {
                visit(address, length);
            }
        });
        output::prints::mark(thread, number, arguments);
        timed_waits::note_clock_read(thread, number);
        output::wrote(thread, number, arguments, result);
        drop(writing);
        output::record_received(thread, number, arguments, result);
        changes::record_after_call(thread, number, arguments, result);
        output::follow(number, arguments, result);
        if result == 0 && row.is_sleep() {
            // Replay does not match sleeps one to one, but must still distinguish a signal before the sleep from one
            // after it.
            thread.count_call();
        }
        result
    }
}

/// Records or replays an emulated call whose output buffers are `outputs`.
///
/// # Safety
/// The arguments must be valid for the system call.
#[inline(never)]
pub(crate) unsafe fn emulate(
    thread: &Thread,
    row: &Call,
    number: usize,
    arguments: &[usize; 6],
    outputs: &[Output],
) -> isize {
    let mut before = relive_syscall_table::before(outputs, arguments, &Program);
    if scheduler::restoring::is_on() {
        before = thread.serial.call_sizes.get();
    } else if control::takes_snapshots() {
        thread.serial.call_sizes.set(before);
    }
    let is_anchor = thread.serial.is_on() && !replayed::reads_clock(number) && !new_thread::may_skip(thread, number);
    let stack_limit = main_stack::requested_limit(number, arguments);
    let result = if control::mode() == Mode::Record {
        // SAFETY: guaranteed by the caller.
        let record = || unsafe { record_call(thread, row, number, arguments, outputs, &before) };
        if stalls::is_on() && is_anchor == thread.serial.is_on() {
            stalls::calls::around(thread, row, number, arguments, record)
        } else {
            record()
        }
    } else {
        if is_anchor {
            scheduler::before_call(thread);
        }
        // SAFETY: guaranteed by the caller.
        unsafe { replay_call(thread, row, number, arguments, outputs, &before) }
    };
    if let (Some(limit), 0) = (stack_limit, result) {
        main_stack::limit_changed(limit);
    }
    if is_anchor {
        scheduler::completed_call(thread);
    }
    result
}

/// Returns the call's recorded result, and restores its outputs.
///
/// # Safety
/// The arguments must be valid for the system call.
unsafe fn replay_call(
    thread: &Thread,
    row: &Call,
    number: usize,
    arguments: &[usize; 6],
    outputs: &[Output],
    before: &Before,
) -> isize {
    // The arguments that determine which memory the kernel wrote.
    let mut shape = *arguments;
    let count_index = output_size::count_argument(row, number, arguments);
    if row.is_sleep() && replayed::sleep(number) {
        thread.count_call();
        return 0;
    }
    // SAFETY: guaranteed by the caller.
    if let Some(result) = unsafe { output::prints::write(number, arguments, true) } {
        return result;
    }
    let taken = replayed::take(number);
    let result = taken.result;
    let mut filler = taken.filler();
    if let Some(index) = count_index {
        // SAFETY: the destination is one element of a local array.
        unsafe { filler.fill(shape[index..].as_mut_ptr().addr(), size_of::<usize>()) };
    }
    relive_syscall_table::written(outputs, &shape, before, result, &Program, &mut |address, length| {
        // SAFETY: the kernel wrote this memory in the recording, given the same arguments.
        unsafe { filler.fill(address, length) };
    });
    let change =
        if output::has_only_places(&filler, number) { None } else { Change::read_from(&mut filler, number, arguments) };
    // SAFETY: the program's write buffers are readable: the kernel read them in the recording.
    unsafe {
        output::compare(&mut filler, number, arguments, result);
        if let Some(change) = change {
            change.replay(number, arguments, result);
        }
    }
    if result == 0 && row.is_timed_wait(arguments) {
        timed_waits::replay_end(&mut filler);
    }
    filler.finish(number);
    // SAFETY: the arguments are still valid, as they were in the recording.
    unsafe {
        output::call_log::replayed(&taken, number, arguments);
        output::follow(number, arguments, result);
    }
    if result == 0 && row.is_sleep() {
        thread.count_call();
    }
    if number == GETTID {
        thread.recorded_tid.set(result as u32);
    }
    // SAFETY: the program's write buffers are readable: the kernel read them in the recording.
    unsafe {
        if are_accesses_wanted() {
            output::each_buffer(number, arguments, result, &mut |start, bytes| Action::Reads(start, bytes).report());
            observers().emulated(number, arguments, result);
        }
        output::echo(number, arguments, result);
    }
    output::replay_received(number);
    changes::replay_changes();
    // The program's timers do not run in replay. Start the delivery of any asynchronous signal that interrupted the
    // user code after this call.
    replay::deliver_async();
    result
}
