//! The scheduler as the translator sees it. Each hook finds the thread's state, and passes on to the recording's or the
//! replay's side. All of them run natively.

use super::debugger::{diversion, libc_ids};
use super::futex::{self, Wait};
use super::queue::{self, Queue, State};
use super::{
    blocking, code, debugger, delaying, driven, follows_schedule, holds, inspection, leaving, perturbation, policy,
    position, recording, replaying, sampling, script, stalls, starting, stopping, store_buffer,
};
use crate::state::level::is_syscall_level;
use crate::state::thread::Thread;
use crate::state::{control, log, opaque};
use crate::tools::dbi;
use crate::upcalls::functions::points;
use crate::upcalls::untranslated::{self, search};
use core::ops::{Range, RangeInclusive};
use core::sync::atomic::Ordering::Relaxed;
use relive_dbi::{Cause, Context, Equality, Gpr, Pace, PointKind, Progress, Scheduler, SyscallAction};
use relive_patch::syscalls::program_call::is_program_syscall;
use relive_strategy::Decision;
use relive_sys::abi::tls;
use relive_sys::linux::constants::{SIGSTOP, SIGTTOU};
use relive_sys::linux::syscall::number::{
    EXECVE, EXECVEAT, EXIT_GROUP, FUTEX, FUTEX_REQUEUE, FUTEX_WAKE, KILL, PRCTL, SCHED_YIELD, TGKILL,
};
use relive_sys::linux::{procfs, syscall};
use relive_trace::control::flag;
use relive_trace::control::scheduler::{MEMBERS, option, strategy};
use relive_trace::interference::Kind as Interference;
use relive_trace::schedule::Entry;

/// The signals with which libc cancels a thread, and changes the credentials of all threads.
const LIBC_SIGNALS: [u32; 2] = [32, 33];
/// `SIGSTOP` and the other signals that stop a process.
const STOP_SIGNALS: RangeInclusive<usize> = SIGSTOP as usize..=SIGTTOU as usize;

pub(super) struct Hooks;

/// Gives the translator its scheduler, if the session has one. Called at start-up, before anything is translated.
pub fn install(auxiliary: *const [usize; 2]) {
    if control::has_gdb_server() {
        debugger::install(auxiliary.addr());
    }
    if control::has_environment() && control::has_flag(flag::SERIAL | flag::DRIVEN) {
        dbi::set_scheduler(&(&Hooks as &dyn Scheduler));
    }
}

/// The state of the thread with this counter, if it is under the scheduler.
pub(super) fn owner(progress: &Progress) -> Option<&'static Thread> {
    if leaving::has_left() {
        return None;
    }
    // SAFETY: the word is 0 or the address of a thread state, which outlives its thread. Only that thread uses it, or
    // its creator before it exists.
    unsafe { (progress.owner.load(Relaxed) as *const Thread).as_ref() }
}

/// The registers that hold the arguments of a system call.
pub(super) const ARGUMENTS: [Gpr; 6] = [Gpr::RDI, Gpr::RSI, Gpr::RDX, Gpr::R10, Gpr::R8, Gpr::R9];

/// The number and the arguments of the system call that a thread is about to make.
pub(crate) fn system_call(context: &Context) -> (usize, [usize; 6]) {
    let value = |register: Gpr| context.general[usize::from(register.number())] as usize;
    (value(Gpr::RAX), ARGUMENTS.map(value))
}

impl Scheduler for Hooks {
    fn counts(&self, address: u64) -> bool {
        debugger::note_translation(address);
        code::is_counted(address as usize)
    }

    fn suspend_word(&self) -> Option<i32> {
        (!is_syscall_level()).then(|| tls::offset::<{ tls::OUTER }>() as i32)
    }

    fn is_point(&self, address: u64, kind: PointKind) -> bool {
        if follows_schedule() {
            return kind != PointKind::Pause && inspection::is_point(address);
        }
        match kind {
            // A single step passes over a point, so a debugger would change the schedule.
            PointKind::Pause => !control::has_gdb_server(),
            PointKind::Atomic => policy::is_chaotic() && !points::is_inside(address),
            PointKind::Access => policy::is_chaotic() && policy::is_named(address) || delaying::is_point(address),
        }
    }

    fn is_breakpoint(&self, address: u64) -> bool {
        // The launcher may name the call of a lock, which is no access.
        let names_calls = policy::has_strategy(strategy::DELAYED_ACCESS) || policy::has_strategy(strategy::RACE_ORDER);
        let is_delayed = names_calls && policy::is_named(address) || super::stalls::is_listed(address);
        debugger::is_breakpoint(address)
            || points::is_entry(address)
            || search::address() == Some(address)
            || (is_delayed || holds::is_site(address) || inspection::is_breakpoint(address))
                && code::is_counted(address as usize)
    }

    fn countdown(&self, address: u64) -> Option<usize> {
        (policy::is_chaotic() && !code::is_pause(address)).then(|| sampling::number_of(address))
    }

    fn condition(&self, address: u64, index: usize) -> Option<Equality> {
        let is_wanted_anyway =
            debugger::is_breakpoint(address) || inspection::is_breakpoint(address) || inspection::is_point(address);
        search::condition(address, index).filter(|_| !is_wanted_anyway)
    }

    fn has_points_at_stores(&self) -> bool {
        delaying::has_points()
    }

    fn has_fixed_breakpoints(&self, code: &Range<u64>) -> bool {
        points::may_be_in(code)
    }

    fn names_instructions(&self, code: &Range<u64>) -> bool {
        control::has_gdb_server()
            || policy::names_any(code)
            || holds::has_sites()
            || search::address().is_some_and(|address| code.contains(&address))
            || policy::has_option(option::INSPECTS)
    }

    fn after_trap(&self, address: u64) -> Option<u64> {
        // Such a jump may be a tick, which a recorded schedule does not have.
        let is_wanted = control::has_flag(flag::ATOMICS) && super::needs_own_addresses();
        if is_wanted { relive_patch::atomics::stub_for_trap(address as usize).map(|stub| stub as u64) } else { None }
    }

    fn stop(&self, progress: &Progress, context: &mut Context, cause: Cause) -> Pace {
        if cause == Cause::Point && !code::is_counted(context.ip as usize) {
            return debugger::uncounted::at_call(progress, context);
        }
        let mut pace = stop_once(progress, context, cause);
        while owner(progress).is_some_and(|thread| thread.serial.stops_again.take()) {
            pace = stop_once(progress, context, Cause::Due);
        }
        pace
    }

    fn before_syscall(&self, progress: &Progress, context: &mut Context) -> SyscallAction {
        let (number, arguments) = system_call(context);
        if debugger::is_runner(progress)
            && let Some(action) = debugger::before_syscall(progress, number, &arguments)
        {
            return action;
        }
        let thread = owner(progress);
        if control::has_gdb_server() && !debugger::is_on() {
            debugger::in_any_process(thread, number, &arguments);
        }
        let is_poll = || !is_program_syscall(context.ip as usize) && Wait::of(&arguments).is_some_and(Wait::is_poll);
        if let Some(thread) = thread
            && driven::is_driven()
            && number == FUTEX
            && is_poll()
        {
            return driven::poll(thread);
        }
        if number == FUTEX && futex::is_of_session(arguments[0]) {
            return SyscallAction::Execute;
        }
        if follows_schedule() {
            return thread.map_or(SyscallAction::Execute, |thread| replay_syscall(thread, number, &arguments, context));
        }
        let tid = || thread.as_ref().map_or_else(syscall::gettid, |thread| thread.tid.get());
        if matches!(number, FUTEX | FUTEX_WAKE | FUTEX_REQUEUE)
            && let Some(woken) = futex::wake(tid(), number, &arguments)
        {
            if let Some(thread) = thread
                && woken > 0
            {
                stalls::waiters::has_woken(thread, arguments[0]);
            }
            return SyscallAction::Return(woken as i64);
        }
        thread.map_or(SyscallAction::Execute, |thread| record_syscall(thread, number, &arguments, context.ip as usize))
    }

    fn after_syscall(&self, progress: &Progress, has_signal: bool) {
        let Some(thread) = owner(progress) else { return };
        let own = queue::member(thread.serial.recording.member.get());
        if State::of(own) != State::InKernel {
            // An `execve` has failed.
            return starting::share(thread);
        }
        stalls::calls::after_kernel_wait(thread);
        if has_signal && !script::has_next_run(thread) {
            policy::raise(own);
        }
        recording::continue_or_resume(thread, None);
    }

    fn thread_prepared(&self, parent: &Progress, child: &'static Progress) -> bool {
        let Some(parent) = owner(parent) else { return true };
        // SAFETY: null, or the state of the thread that is being created, which does not run yet.
        let Some(new) = (unsafe { parent.newborn.get().as_ref() }) else { return true };
        debugger::before_clone(new);
        if follows_schedule() {
            new.serial.progress.set(Some(child));
            return true;
        }
        let Some(member) = Queue::lock(parent.tid.get()).add_thread(parent.tid.get(), new.index.get()) else {
            log::interferes(Interference::RefusedCall, format_args!("it has refused more than {MEMBERS} threads"));
            log::line(format_args!("a thread was not created: the serial level allows {MEMBERS} at a time"));
            return false;
        };
        new.serial.recording.replace(recording::State::NEW);
        new.serial.recording.member.set(member);
        new.serial.recording.is_logged.set(false);
        script::added(new, Some(parent));
        starting::attach(new, child);
        recording::request_point(parent);
        true
    }

    fn thread_refused(&self, child: &Progress) {
        libc_ids::finish_start();
        if let Some(thread) = owner(child)
            && !follows_schedule()
        {
            Queue::lock(syscall::gettid()).remove(thread.serial.recording.member.get());
        }
    }

    fn thread_starts(&self, progress: &Progress) {
        libc_ids::install();
        // In a replay the thread has no owner yet, and runs freely until `starting::thread_started`.
        let Some(thread) = owner(progress) else { return perturbation::delay_exec() };
        thread.tid.set(syscall::gettid());
        queue::member(thread.serial.recording.member.get()).tid.store(procfs::outer_tid(thread.tid.get()), Relaxed);
        recording::first_run(thread);
    }

    fn handles(&self, progress: &Progress, signal: u32, has_returned: bool) {
        if let Some(thread) = owner(progress)
            && LIBC_SIGNALS.contains(&signal)
            && !follows_schedule()
        {
            recording::skip_handler(thread, has_returned);
        }
    }

    fn thread_ends(&self, progress: &Progress) {
        debugger::thread_ends(progress);
        let Some(thread) = owner(progress) else { return };
        libc_ids::abandon_robust_mutexes(thread);
        if follows_schedule() {
            return replaying::exit(thread);
        }
        let tid = thread.tid.get();
        let [exiting_pid, exiting_tid] = &queue::domain().exiting;
        exiting_pid.store(control::outer_pid(), Relaxed);
        exiting_tid.store(procfs::outer_tid(tid), Relaxed);
        recording::end_run(thread, State::Free, |queue| futex::wake_at_exit(queue, tid));
    }

    fn forked(&self, progress: &Progress) {
        // The thread's state still describes the parent. `starting::forked` attaches it again.
        progress.owner.store(0, Relaxed);
        progress.stop_by(u64::MAX);
        // SAFETY: the translator calls this hook in a fork child, before its first instruction.
        unsafe { policy::free_lock() };
        holds::forked();
        store_buffer::forked();
        debugger::forked();
    }
}

fn stop_once(progress: &Progress, context: &mut Context, cause: Cause) -> Pace {
    let scheduled = || if diversion::is_on() || opaque::is_on() { None } else { owner(progress) };
    let schedule = |context: &mut Context| match scheduled() {
        Some(thread) if let Some(pace) = untranslated::at_stop(thread, context, cause) => pace,
        Some(thread) if follows_schedule() => {
            inspection::before_stop(thread, context);
            let pace = replaying::stop(thread, context);
            // A thread that has no further run has lost its state, and executes nothing more.
            if owner(progress).is_some() {
                inspection::after_stop(thread, context);
            }
            pace
        }
        Some(thread) if driven::is_driven() => recording::stop_driven(thread, context, cause),
        Some(thread) => recording::stop(thread, context, cause),
        None => {
            progress.allow(u64::MAX);
            Pace::Run
        }
    };
    if debugger::is_runner(progress) { debugger::stop(progress, context, schedule) } else { schedule(context) }
}

fn replay_syscall(thread: &Thread, number: usize, arguments: &[usize; 6], context: &mut Context) -> SyscallAction {
    match number {
        FUTEX if let Some(wait) = Wait::of(arguments) => replaying::wait(thread, Some(&wait), context),
        SCHED_YIELD => replaying::wait(thread, None, context),
        EXIT_GROUP | EXECVE | EXECVEAT => replaying::before_end(thread, context),
        _ => SyscallAction::Execute,
    }
}

fn record_syscall(thread: &Thread, number: usize, arguments: &[usize; 6], pc: usize) -> SyscallAction {
    if number == PRCTL && policy::is_chaotic() {
        sampling::note_name(thread, arguments);
    }
    let blocks = match number {
        // The MPI library may hold a spin lock, at which the next thread could not be preempted.
        _ if opaque::is_on() && !(number == FUTEX && futex::is_private(arguments)) => false,
        FUTEX if futex::blocks_in_kernel(arguments) => true,
        FUTEX if let Some(wait) = Wait::of(arguments) => return futex::wait(thread, &wait),
        SCHED_YIELD => {
            recording::switch(thread, Decision::Yield, Entry::Wait(position(thread)));
            // A signal that has arrived meanwhile must not appear to interrupt the call, which has no record.
            return SyscallAction::Return(0);
        }
        EXIT_GROUP | EXECVE | EXECVEAT if queue::is_shared() => {
            queue::domain().clock.fetch_max(thread.clock_base(), Relaxed);
            Queue::lock(thread.tid.get()).stop_sharing(thread.serial.recording.member.get());
            return if number == EXIT_GROUP { SyscallAction::Execute } else { SyscallAction::Report };
        }
        KILL if let Some(result) = stopping::stop_other(thread, arguments) => {
            return SyscallAction::Return(result as i64);
        }
        // A process that stops itself must not hold up the others.
        KILL => STOP_SIGNALS.contains(&arguments[1]),
        TGKILL => {
            queue::MAY_BE_SIGNALLED.store(true, Relaxed);
            STOP_SIGNALS.contains(&arguments[2])
        }
        _ if is_syscall_level() || is_program_syscall(pc) => {
            recording::charge_syscall(thread);
            if !blocking::may_block(number, arguments) {
                return SyscallAction::Execute;
            }
            // Without a rival, ending the run costs less than finding out whether the call blocks. But the switches
            // of an adversarial run must not depend on when a rival wakes up, or on what a pipe holds.
            let is_repeatable = policy::is_adversarial() || script::file().is_some();
            let has_rival = !is_repeatable && recording::has_rival(thread);
            if (has_rival || is_repeatable) && blocking::is_prompt(number, arguments) {
                return SyscallAction::Execute;
            }
            if has_rival && let Some(result) = blocking::try_on_pipe(number, arguments) {
                return SyscallAction::Return(result as i64);
            }
            true
        }
        _ => false,
    };
    if !blocks {
        return SyscallAction::Execute;
    }
    recording::suspend(thread, Entry::Wait(position(thread)), State::InKernel, |_| {});
    SyscallAction::Report
}
