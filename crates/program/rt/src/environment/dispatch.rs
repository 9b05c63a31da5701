//! Receives every system call of the program and decides how it is recorded or replayed.
//!
//! A call arrives from a patched site or, by Syscall User Dispatch, as a `SIGSYS`. Both entries switch to the runtime
//! stack and end in [`call`], which reads the call's row in the table of `relive-syscall-table` and passes it down.

pub(crate) mod denied;
pub(crate) mod emulate;
pub(crate) mod fast_path;
mod limits;
mod output_size;
pub mod passthrough;
pub(crate) mod probes;
pub(crate) mod unsupported;
pub mod vdso;
pub mod wrapped;
use crate::environment::code::faults::past_eof;
use crate::environment::code::{atomics, jit, nondet_insns, syscall_sites};
use crate::environment::files::{packed, proc_exe};
use crate::environment::memory::{self, heap};
use crate::environment::ordering::{futex, io, sysv_ipc};
use crate::environment::output;
use crate::environment::process::{self, exec, setxid, single_replay};
use crate::environment::seccomp::{self, enforcement};
use crate::environment::signals::{self, masks};
use crate::gate::kernel_clock;
use crate::gate::observer::{Interest, observers};
use crate::gate::replay::{syscalls as replayed, timed_waits};
use crate::gate::signals::async_replay;
use crate::state::control::{self, HAS_ENVIRONMENT, Mode, allocate_runtime_stack, has_environment};
use crate::state::level::is_syscall_level;
use crate::state::program_memory::Program;
use crate::state::thread::{self, Poll, Thread};
use crate::state::{log, shared_mappings};
use crate::stream::{chunk, inputs_file, writer};
use crate::{lifecycle, scheduler};
use core::sync::atomic::Ordering;
use relive_patch::analysis::functions::{CodeAnalysis, File, Found};
use relive_patch::syscalls::{Answer, Query, caller, program_call};
use relive_patch::{breakpoint, handover};
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::constants::{self, CLONE_THREAD};
use relive_sys::linux::signal::inherited::Inherited;
use relive_sys::linux::signal::{Context, Info, is_own_code};
use relive_sys::linux::syscall::number::{CLONE, FORK, GETPID, POLL, PRLIMIT64, SETRLIMIT, VFORK};
use relive_sys::linux::syscall_dispatch::{self, SYS_USER_DISPATCH};
use relive_sys::linux::{maps, syscall};
use relive_syscall_table::{Call, Effect, Resolved};
use relive_trace::control::flag;
use relive_trace::layout::stop;
use vdso::is_in_vdso;

/// The process id that the program sees: the recorded id when the environment is replayed.
pub fn program_pid() -> u32 {
    if let Some(child) = process::vfork::child() {
        child.recorded_pid.get()
    } else if has_environment() && control::process_mode() == Mode::Replay {
        control::plan().process(control::process()).pid
    } else {
        control::pid()
    }
}

/// Starts intercepting this process's system calls, if the session records or replays the environment.
///
/// # Safety
/// Call only at start-up, in the first thread. `auxiliary` must be the process's auxiliary vector or null.
pub unsafe fn begin(auxiliary: *const [usize; 2]) {
    // SAFETY: guaranteed by the caller; the stage-0 loader no longer uses its handover.
    let handover = unsafe { handover::handover(auxiliary).map(|handover| &*handover) };
    if control::process_mode() == Mode::Off || !control::has_flag(flag::ENVIRONMENT) {
        return handover.map_or((), seccomp::leave_to_kernel);
    }
    let inherited = Inherited::take();
    if !syscall_dispatch::install(on_sigsys) || !syscall_dispatch::arm() {
        return report_missing_dispatch();
    }
    syscall_dispatch::after_clone(process::created, process::started);
    start_inputs(auxiliary, handover);
    if let Some(thread) = thread::current_if_known() {
        thread.runtime_stack.set(allocate_runtime_stack());
        // SAFETY: the stack lives as long as the thread state.
        unsafe { runtime_stack::install(thread.runtime_stack.get()) };
    }
    // SAFETY: guaranteed by the caller.
    unsafe { vdso::start(auxiliary) };
    patch_syscall_sites();
    nondet_insns::start(handover);
    signals::exec::start(handover.map_or(inherited, |handover| handover.signals));
}

/// The part of [`begin`] that does not depend on how system calls reach the runtime.
pub(crate) fn start_inputs(auxiliary: *const [usize; 2], handover: Option<&'static handover::Handover>) {
    HAS_ENVIRONMENT.store(true, Ordering::Relaxed);
    if control::process_mode() == Mode::Replay {
        syscall::forbid_core_dumps();
    }
    if control::quirks().lacks_processor_state {
        relive_dbi::leave_lsl_alone();
    }
    output::start();
    scheduler::install(auxiliary);
    if let Some(handover) = handover {
        memory::start(handover);
        proc_exe::start(handover);
        packed::record_opened(&handover.opened);
        seccomp::inherit(handover);
    }
}

/// Patches the `syscall` instructions of all code mapped so far into jumps.
fn patch_syscall_sites() {
    maps::each_file_of_code(|range, offset, path| {
        if !is_own_code(range.start) {
            io::note_libc_code(&range, path);
            scheduler::note_code(&range, path);
            let fd = u32::try_from(syscall::open(path, syscall::O_RDONLY)).ok();
            let file = fd.map(File::open);
            let mut known = file.as_ref().map(CodeAnalysis::of);
            // A call site found with its comparison is accepted without function bounds. Most apparent jumps into a
            // patch window are false positives, so those are checked against the bounds.
            let known = |asked, at: usize| match known.as_mut().filter(|_| asked == Query::Jump) {
                Some(known) => known.with_opcode(offset + at).from(offset),
                None if asked == Query::Call => Found::At(at),
                None => Found::Unsure,
            };
            // SAFETY: the range is code mapped from a file, and the process's only thread is running this function.
            unsafe { syscall_sites::patch_syscalls(&range, fd, offset, known) };
            drop(file);
            if let Some(fd) = fd {
                syscall::close(fd);
            }
        }
    });
}

/// The handler of patched call sites. Switches to the runtime stack.
pub(crate) unsafe extern "C" fn on_site(
    number: usize,
    arguments: *const [usize; 6],
    return_slot: *const usize,
) -> Answer {
    // SAFETY: the arguments are forwarded unchanged; an `Answer` is two words.
    unsafe { runtime_stack::run(handle_site, number, arguments.addr(), return_slot.addr(), 0, 0) }
}

unsafe extern "C" fn handle_site(number: usize, arguments: usize, return_slot: usize, _: usize, _: usize) -> Answer {
    // SAFETY: both pointers lead into the frame of the site's stub, which saved the program's arguments there.
    let (saved_arguments, pc) = unsafe { (&*(arguments as *const [usize; 6]), caller(return_slot as *const usize)) };
    // Nearly all calls come from libc, and most of those qualify for the fast path.
    if io::is_in_libc(pc) && fast_path::is_fast_path(number, saved_arguments) {
        return Answer::make(fast_path::record_result);
    }
    // SAFETY: as above.
    let handle = || Some(unsafe { handle_patched_call(number, saved_arguments) });
    Answer::done(io::around_instruction(number, saved_arguments, pc, handle).unwrap_or_default())
}

/// Handles a system call from a patched site.
///
/// # Safety
/// The arguments must be valid for the system call.
#[inline(never)]
pub(crate) unsafe fn handle_patched_call(number: usize, arguments: &[usize; 6]) -> isize {
    // SAFETY: guaranteed by the caller.
    unsafe {
        if fast_path::is_fast_path(number, arguments) {
            return fast_path::record_result(number, arguments, program_call::program_syscall(number, arguments));
        }
        let arguments = *arguments;
        if let Some(result) = signals::handle_patched(number, &arguments) {
            return result;
        }
        if let Some(result) =
            handle_raw_fork(number, &arguments).or_else(|| process::create_directly(number, &arguments))
        {
            return result;
        }
        call(number, arguments)
    }
}

/// Handles a fork that bypasses libc's `fork`, by running the hooks that the `fork` interceptor would run. Returns
/// `None` for any other call.
///
/// # Safety
/// The arguments must be valid for the system call.
pub(crate) unsafe fn handle_raw_fork(number: usize, arguments: &[usize; 6]) -> Option<isize> {
    // A child with its own stack does not return through this frame.
    let forks =
        matches!(number, FORK | VFORK) || number == CLONE && arguments[0] & CLONE_THREAD == 0 && arguments[1] == 0;
    if !forks || lifecycle::fork_is_announced() {
        return None;
    }
    lifecycle::before_fork(0);
    // SAFETY: guaranteed by the caller.
    let result = unsafe { process::create_directly(number, arguments) };
    lifecycle::after_fork(result.map_or(0, |result| -result.min(0)) as i32, 0);
    result
}

/// Releases the locks and state that other threads of the parent may have held.
///
/// # Safety
/// Call only in a fork child while it has one thread.
pub unsafe fn reset_after_fork() {
    exec::reset_after_fork();
    signals::fatal::writes::reset_after_fork();
    sysv_ipc::reset_after_fork();
    shared_mappings::reset_after_fork();
    // SAFETY: guaranteed by the caller.
    unsafe {
        memory::reset_after_fork();
        inputs_file::reset_after_fork();
        heap::reset_after_fork();
        async_replay::reset_after_fork();
        past_eof::reset_after_fork();
        process::reset_after_fork();
        atomics::reset_after_fork();
    }
}

fn report_missing_dispatch() {
    let pid = control::pid();
    log::line(format_args!(
        "the environment of process {pid} is not recorded: this kernel has no Syscall User Dispatch (Linux 5.11)"
    ));
    if control::mode() == Mode::Record {
        chunk::stop_recording(stop::REFUSED, 0);
    }
}

/// The handler of `SIGSYS`.
pub(crate) unsafe extern "C" fn on_sigsys(signal: i32, info: *mut Info, context: *mut Context) {
    // SAFETY: the arguments are forwarded unchanged; the result is 0 or the program's handler for this signal.
    unsafe {
        // After a call by gdb the thread may be on its runtime stack without saying so. A switch would overwrite the frame.
        let handler: usize = if runtime_stack::is_own(context.addr()) {
            handle_sigsys(info.addr(), context.addr(), 0, 0, 0)
        } else {
            runtime_stack::run(handle_sigsys, info.addr(), context.addr(), 0, 0, 0)
        };
        if handler != 0 {
            core::mem::transmute::<usize, syscall_dispatch::Handler>(handler)(signal, info, context);
        }
    }
}

/// Handles `SIGSYS` on the runtime stack. Returns the program's handler if that must run next, else 0.
unsafe extern "C" fn handle_sigsys(info: usize, context: usize, _: usize, _: usize, _: usize) -> usize {
    // SAFETY: the kernel passed this `siginfo_t` and `ucontext_t` to the handler.
    let (info, context) = unsafe { (&mut *(info as *mut Info), &mut *(context as *mut Context)) };
    crate::tools::dbi::counting::in_handler(info, context, info.code == SYS_USER_DISPATCH);
    if single_replay::is_forwarding_exit() {
        single_replay::park_unless_forwarding();
        return 0;
    }
    if info.code != SYS_USER_DISPATCH {
        return signals::foreign(info, context);
    }
    if let Some(handler) = apply_filters(info, context) {
        return handler;
    }
    // SAFETY: `si_code` shows that the context is that of a trapped system call.
    unsafe { handle_dispatched(info, context) };
    0
}

/// [`enforcement::at_trap`], unless relive itself has made the call outside the runtime's code.
fn apply_filters(info: &mut Info, context: &mut Context) -> Option<usize> {
    if is_in_vdso(context.pc()) || breakpoint::is_stub(context.pc()) {
        None
    } else {
        enforcement::at_trap(info, context)
    }
}

/// Handles a system call that Syscall User Dispatch trapped.
///
/// # Safety
/// `context` must be that of a trapped system call.
unsafe fn handle_dispatched(info: &Info, context: &mut Context) {
    if info.is_int80() {
        // SAFETY: the context is that of an `int 0x80` call.
        return unsafe { unsupported::refuse_int80(context) };
    }
    if is_in_vdso(context.pc()) {
        // SAFETY: only `clock_gettime` still runs in the vDSO; its other functions are redirected.
        return unsafe { vdso::handle_fallback_syscall(context) };
    }
    if breakpoint::is_stub(context.pc()) {
        // SAFETY: the context is that of a call from a breakpoint stub.
        return unsafe { async_replay::on_stub(context) };
    }
    let (number, arguments, pc) = (context.number(), context.arguments(), context.pc());
    let result = masks::keeping_changes(context, |context| {
        // SAFETY: the context is that of a trapped system call.
        io::around_instruction(number, &arguments, pc, || unsafe { handle_trapped(context) })
    });
    if let Some(result) = result {
        context.set_result(result);
        masks::store(masks::blocked() | context.mask);
    }
    // This call may have reserved another signal, which must not stay blocked.
    context.mask &= !signals::reserved_mask();
}

/// The outcome of offering a trapped system call to a handler.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Trapped {
    /// The call belongs to another handler.
    NotHandled,
    /// The call returned this value.
    Result(isize),
    /// The handler changed the context, which now determines where the thread continues.
    ContextChanged,
}

/// Handles the system call that trapped in `context`. Returns `None` if the context was changed instead of a result.
unsafe fn handle_trapped(context: &mut Context) -> Option<isize> {
    // SAFETY: guaranteed by the caller; the program is responsible for its own arguments.
    unsafe {
        if let Some(result) = handle_raw_fork(context.number(), &context.arguments()) {
            return Some(result);
        }
        for trapped in [signals::handle_trapped, process::create] {
            match trapped(context) {
                Trapped::Result(result) => return Some(result),
                Trapped::ContextChanged => return None,
                Trapped::NotHandled => {}
            }
        }
        Some(call(context.number(), context.arguments()))
    }
}

/// Records or replays a system call that needs no registers other than its arguments.
///
/// # Safety
/// The arguments must be valid for the system call.
pub unsafe fn call(number: usize, arguments: [usize; 6]) -> isize {
    // SAFETY: guaranteed by the caller, in each branch.
    unsafe {
        let Some(thread) = active_thread() else { return passthrough::handle(number, &arguments) };
        if number == POLL
            && let Some(around) = thread.lookup.around_poll.take()
        {
            return poll_in_lookup(thread, around, arguments);
        }
        probes::before_call(thread, number);
        if setxid::is_setxid_handler(number, thread) {
            return program_call::program_syscall(number, &arguments);
        }
        if thread.malloc.hides_call(number) {
            return constants::neg_errno::EACCES;
        }
        // `getpid` has no record, because libc's cancellation handler calls it at unpredictable times. After the
        // recording has stopped, the caller may be another process that shares this memory, so the kernel answers.
        if number == GETPID && (control::mode() == Mode::Replay || writer::is_recorded(thread)) {
            return program_pid() as isize;
        }
        if output::bypasses_program_memory(number, &arguments) {
            return denied::refuse_transfer(thread, number);
        }
        let row = relive_syscall_table::row(number);
        let resolved = row.resolve(number, &arguments, &Program);
        let is_recorded =
            matches!(resolved, Ok(Resolved::Emulate(_) | Resolved::Execute(Effect::Wait | Effect::Signals)));
        let wait = masks::Wait::begin(row, number, &arguments);
        let mut run = || match resolved {
            _ if let Some(result) = seccomp::request(number, &arguments) => result,
            Ok(Resolved::Emulate(outputs)) => sysv_ipc::in_order(row, number, &arguments, || {
                emulate::emulate(thread, row, number, &arguments, outputs)
            }),
            // Once the recording has stopped, nothing is refused.
            Ok(Resolved::Refuse(_)) if control::mode() == Mode::Record && !writer::may_record(thread) => {
                program_call::program_syscall(number, &arguments)
            }
            Ok(Resolved::Refuse(errno)) => denied::refuse(number, &arguments, errno),
            Ok(Resolved::Filter) => denied::pretend_filter(number, &arguments),
            Ok(Resolved::Execute(effect)) => execute(thread, row, number, &arguments, effect),
            Err(named) => unsupported::handle(thread, number, &arguments, &named),
        };
        // The syscall level shows the debugger each call itself, also those that never come here.
        let show = |result| {
            if !is_syscall_level() {
                scheduler::at_syscall(thread, number, &arguments, result);
            }
        };
        show(None);
        let is_observed = Interest::Operations.is_declared();
        let result = if is_observed { observers().syscall(number, &arguments, &mut run) } else { run() };
        signals::after_syscall::returns(thread, (number, &arguments, result), row, is_recorded, wait);
        if control::mode() == Mode::Replay {
            replayed::publish_if_done();
        } else {
            crate::gate::record::catch_up_with_tsc_trap(thread);
            if number == SETRLIMIT || number == PRLIMIT64 && arguments[2] != 0 {
                inputs_file::forget_file_limit();
                denied::note_tight_limit();
            }
        }
        scheduler::after_syscall(thread, number, &arguments, result);
        show(Some(result));
        result
    }
}

/// The calling thread's state, if its system calls are being recorded or replayed.
pub(crate) fn active_thread() -> Option<&'static Thread> {
    let thread = thread::current_if_known()?;
    lifecycle::init_fork_child(thread);
    (control::mode() != Mode::Off && !thread.passthrough.get()).then_some(thread)
}

/// Handles a call that the table marks as executed.
///
/// # Safety
/// The arguments must be valid for the system call.
#[inline(never)]
unsafe fn execute(thread: &Thread, row: &Call, number: usize, arguments: &[usize; 6], effect: Effect) -> isize {
    if control::mode() == Mode::Replay {
        timed_waits::release_waiters();
    }
    // SAFETY: guaranteed by the caller.
    unsafe {
        match effect {
            Effect::Memory if matches!(number, PRLIMIT64 | SETRLIMIT) => limits::handle(thread, row, number, arguments),
            Effect::Memory => memory::handle(thread, number, arguments),
            Effect::Wait => {
                let result = emulate::emulate(thread, row, number, arguments, row.execute_outputs);
                if control::mode() == Mode::Replay {
                    process::waited(number, arguments, result);
                }
                if result >= 0 {
                    kernel_clock::may_have_reaped();
                }
                result
            }
            // The schedule has all that these do to a thread.
            Effect::Signals | Effect::Futex | Effect::Schedule if is_syscall_level() => {
                emulate::emulate(thread, row, number, arguments, row.execute_outputs)
            }
            Effect::Signals if row.sends_signal() => process::signal(thread, number, arguments),
            // The other signal calls are emulated: replay delivers signals at their recorded points.
            Effect::Signals => emulate::emulate(thread, row, number, arguments, row.execute_outputs),
            Effect::Exit => process::exit(number, arguments),
            Effect::ThreadState => {
                if control::mode() == Mode::Replay {
                    let result = program_call::program_syscall(number, arguments);
                    jit::hide_tsc_trap(number, arguments, result);
                }
                // The result may be a thread id, so the program gets the recorded result.
                emulate::emulate(thread, row, number, arguments, row.execute_outputs)
            }
            Effect::Futex if futex::is_recorded(number, arguments) => {
                emulate::emulate(thread, row, number, arguments, &[])
            }
            Effect::Futex if futex::is_rare_call(thread, number, arguments) => {
                if number == syscall::number::FUTEX && control::mode() == Mode::Replay {
                    // `FUTEX_WAKE_OP` changes a word.
                    program_call::program_syscall(number, arguments);
                }
                emulate::emulate(thread, row, number, arguments, &[])
            }
            Effect::Futex => scheduler::slow_clocks::convert(row, number, arguments, |real| {
                program_call::program_syscall(number, real)
            }),
            Effect::Schedule if number == syscall::number::SCHED_YIELD && skips_yield(thread) => 0,
            Effect::Exec => exec::handle_exec(thread, number, arguments),
            _ => program_call::program_syscall(number, arguments),
        }
    }
}

/// Counts a `sched_yield` in a parallel replay, and returns whether to skip it.
fn skips_yield(thread: &Thread) -> bool {
    if control::mode() != Mode::Replay || thread.serial.is_on() {
        return false;
    }
    thread.yields.update(|yields| yields.counted(thread.replay.events()));
    thread.yields.get().skips()
}

/// Makes a `poll` of libc's resolver between the two calls of `around`, which the caller has taken from `thread`.
///
/// # Safety
/// The arguments must be valid for the system call.
unsafe fn poll_in_lookup(thread: &Thread, around: fn(Poll), arguments: [usize; 6]) -> isize {
    around(Poll::Begins);
    // SAFETY: guaranteed by the caller.
    let result = unsafe { call(POLL, arguments) };
    around(Poll::Ends);
    thread.lookup.around_poll.set(Some(around));
    result
}
