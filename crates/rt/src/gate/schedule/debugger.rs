//! The debugged process's side of the gdb server: it counts the process's clock, and halts where the server asks.
//!
//! Only the *runner*, the thread whose run it is, comes here, and it does so natively. Extra stops have no effect on
//! the schedule, so every pass has the same moments. `docs/internals/debugger.md` describes the design.

use super::natively;
use crate::state::thread::Thread;
use crate::state::{control, log};
use crate::tools::dbi::{self, watch_tool};
use core::ops::Range;
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use core::sync::atomic::{AtomicBool, AtomicPtr, AtomicU32, AtomicU64};
use relive_dbi::{Context, Gpr, Pace, Progress};
use relive_sys::abi::tls;
use relive_sys::linux::signal::{self, own_code};
use relive_sys::linux::syscall::{self, number::SETPGID, syscall6};
use relive_trace::control::debugger::{
    Breakpoints, HALTED, Link, Moment, RUNNING, Reason, SharedMoment, Stop, ThreadView,
};

/// A running process looks at [`Link::interrupt`] at least once in this many ticks.
const POLL_TICKS: u64 = 1 << 18;
const LAUNCHER_POLL_MS: u32 = 200;

/// The runner's counter, or null if this process is not debugged.
static RUNNER: AtomicPtr<Progress> = AtomicPtr::new(core::ptr::null_mut());
static RUNNER_INDEX: AtomicU32 = AtomicU32::new(0);
/// The clock is this plus the runner's ticks.
static CLOCK_OFFSET: AtomicU64 = AtomicU64::new(0);
/// The last moment at which the runner was looked at. A thread can stop several times before one instruction.
static SEEN: SharedMoment = SharedMoment::new();
/// The number of context switches that have begun at a stop.
static PREEMPTIONS: AtomicU64 = AtomicU64::new(0);
/// The start and end of the code that was mapped last, until it first runs.
static NEW_CODE: [AtomicU64; 2] = [AtomicU64::new(0), AtomicU64::new(0)];
static HAS_NEW_CODE: AtomicBool = AtomicBool::new(false);
/// The breakpoints that the code cache has.
static ARMED: Breakpoints = Breakpoints::empty();
static AUXV: AtomicU64 = AtomicU64::new(0);

fn link() -> &'static Link {
    &control::control_block().gdb
}

/// Called at the start of each process of a session that has a server.
pub(super) fn install(auxiliary: usize) {
    AUXV.store(auxiliary as u64, Relaxed);
    // The terminal sends Ctrl-C to gdb's process group. The program sees its recorded group all the same.
    // SAFETY: no pointers.
    unsafe { syscall6(SETPGID, 0, 0, 0, 0, 0, 0) };
}

/// Makes the calling thread, the only one of the debugged process, the runner. It must be translated.
pub(super) fn begin(thread: &mut Thread) {
    natively(|| {
        let (link, runtime) = (link(), own_code());
        link.auxv.store(AUXV.load(Relaxed), Relaxed);
        link.runtime[0].store(runtime.start as u64, Relaxed);
        link.runtime[1].store(runtime.end as u64, Relaxed);
        link.pid.store(control::pid(), Relaxed);
        // SAFETY: this runs natively in a translated thread.
        let progress = unsafe { Progress::current() };
        RUNNER.store(core::ptr::from_ref(progress).cast_mut(), Relaxed);
        CLOCK_OFFSET.store(progress.ticks().wrapping_neg(), Relaxed);
        take_request();
        run_begins(thread, progress);
    });
}

/// Called in a fork child, which is not the debugged process.
pub(super) fn forked() {
    RUNNER.store(core::ptr::null_mut(), Relaxed);
}

fn runner() -> Option<&'static Progress> {
    // SAFETY: the pointer is null, or points into a spill area, which is never freed.
    unsafe { RUNNER.load(Relaxed).as_ref() }
}

pub(super) fn is_runner(progress: &Progress) -> bool {
    core::ptr::eq(RUNNER.load(Relaxed), progress)
}

pub(super) fn is_breakpoint(address: u64) -> bool {
    ARMED.contains(address)
}

fn clock(runner: &Progress) -> u64 {
    CLOCK_OFFSET.load(Relaxed).wrapping_add(runner.ticks())
}

/// Called in a thread whose run begins.
pub(super) fn run_begins(thread: &mut Thread, progress: &'static Progress) {
    let Some(previous) = runner() else { return };
    CLOCK_OFFSET.store(clock(previous).wrapping_sub(progress.ticks()), Relaxed);
    RUNNER.store(core::ptr::from_ref(progress).cast_mut(), Relaxed);
    RUNNER_INDEX.store(thread.index, Relaxed);
    let (fs_base, [context, vectors]) = (tls::thread_pointer() as u64, progress.register_addresses());
    let word = |offset: isize| fs_base.wrapping_add_signed(offset as i64);
    let (outer, frames) = (word(tls::offset::<{ tls::OUTER }>()), word(tls::offset::<{ tls::FRAMES }>()));
    thread.serial.view = ThreadView { context, vectors, fs_base, outer, frames };
    control::turns()[thread.index as usize]
        .view
        .store((&raw const thread.serial.view).expose_provenance() as u64, Release);
    plan(progress);
}

/// Called when a thread has executed its last instruction.
pub(super) fn thread_ends(progress: &Progress) {
    if is_runner(progress) {
        control::turns()[RUNNER_INDEX.load(Relaxed) as usize].view.store(0, Release);
    }
}

/// Called before a system call of the runner. If the recording ends in it, the server has to know when that was.
pub(super) fn before_syscall(runner: &Progress) {
    link().last_call[0].store(clock(runner), Relaxed);
    link().last_call[1].store(RUNNER_INDEX.load(Relaxed).into(), Relaxed);
    watch_tool::may_change(runner);
}

/// Called for each mapping of code from a file.
pub(super) fn note_code(range: &Range<usize>) {
    NEW_CODE[0].store(range.start as u64, Relaxed);
    NEW_CODE[1].store(range.end as u64, Relaxed);
}

/// Called before the code at `address` is translated. When a new library first runs, the loader's list has it.
pub(super) fn note_translation(address: u64) {
    let is_new = (NEW_CODE[0].load(Relaxed)..NEW_CODE[1].load(Relaxed)).contains(&address);
    if let Some(runner) = runner().filter(|_| is_new) {
        NEW_CODE[1].store(0, Relaxed);
        HAS_NEW_CODE.store(true, Relaxed);
        runner.stop_by(0);
    }
}

fn steps(now: u64) -> bool {
    link().stepper.load(Relaxed) == RUNNER_INDEX.load(Relaxed) + 1 && now >= link().steps_from.load(Relaxed)
}

/// Sets the tick at which the runner stops next. Returns how it goes on if it is at a stop.
fn plan(runner: &Progress) -> Pace {
    let (link, now) = (link(), clock(runner));
    let limit = link.limit.get().clock;
    let is_close = watch_tool::needs_step() || now >= limit || steps(now) || HAS_NEW_CODE.load(Relaxed);
    let steps_from = Some(link.steps_from.load(Relaxed)).filter(|&from| from > now);
    let next = limit.min(steps_from.unwrap_or(u64::MAX));
    runner.stop_by(runner.ticks() + if is_close { 0 } else { (next - now).min(POLL_TICKS) });
    if is_close { Pace::Step } else { Pace::Run }
}

/// Handles a stop of the runner before the instruction at `context.ip`. `schedule` is the scheduler's part of it.
pub(super) fn stop(runner: &Progress, context: &mut Context, schedule: impl FnOnce(&mut Context) -> Pace) -> Pace {
    let (ip, before) = (context.ip, clock(runner));
    if !is_starting_up(context) {
        arrive(Moment { clock: before, ip }, true);
    }
    runner.stop_by(u64::MAX);
    let preemptions = PREEMPTIONS.load(Relaxed);
    let pace = schedule(context);
    if context.ip != ip {
        // The thread's recording ends here, and it is on its way to being parked.
        return pace;
    }
    if PREEMPTIONS.load(Relaxed) != preemptions {
        CLOCK_OFFSET.fetch_add(1, Relaxed);
        arrive(Moment { clock: clock(runner), ip }, false);
    }
    if plan(runner) == Pace::Step { Pace::Step } else { pace }
}

/// Called before the scheduler switches threads at a stop. The thread later continues without a tick, so the clock
/// needs another reason to advance.
pub(super) fn preempts(thread: &mut Thread, context: &Context) {
    static OUTSIDE_RUNTIME: u64 = 0;
    if runner().is_some() {
        PREEMPTIONS.fetch_add(1, Relaxed);
        // If the recording never resumes the thread, it is parked in the runtime and loses its registers.
        let serial = &mut thread.serial;
        serial.preempted = *context;
        serial.view.context = (&raw const serial.preempted).expose_provenance() as u64;
        serial.view.outer = (&raw const OUTSIDE_RUNTIME).expose_provenance() as u64;
    }
}

/// Whether the process is still in the runtime's own constructors, which call libc.
fn is_starting_up(context: &Context) -> bool {
    /// The stack pointer at which the last such call began.
    static CALL: AtomicU64 = AtomicU64::new(0);
    let stack = context.general[usize::from(Gpr::RSP.number())];
    if SEEN.get() != Moment::START || stack < CALL.load(Relaxed) {
        return SEEN.get() == Moment::START;
    }
    CALL.store(stack, Relaxed);
    // SAFETY: the stack pointer of the only thread is valid, and the thread is at its first instruction in a function.
    own_code().contains(&unsafe { (stack as *const usize).read() })
}

/// Halts at the moment `at` if the request says so. Unless the thread `has_moved`, it has only been resumed there.
fn arrive(at: Moment, has_moved: bool) {
    let (link, previous) = (link(), SEEN.get());
    if at == previous {
        return;
    }
    SEEN.set(at);
    let stop = |reason| Stop { at, thread: RUNNER_INDEX.load(Relaxed), reason, access: None };
    let watch = watch_tool::take_hit()
        .map(|(index, is_direct)| Stop { access: is_direct.then_some(previous), ..stop(Reason::Watch(index)) });
    let is_over = at >= link.limit.get();
    let is_scan = link.is_scan.load(Relaxed) != 0;
    let breakpoint = (has_moved && !is_over && ARMED.contains(at.ip)).then(|| stop(Reason::Breakpoint));
    let step =
        ((has_moved || is_scan) && !is_over && steps(at.clock) && is_at_users_depth()).then(|| stop(Reason::Step));
    let library = HAS_NEW_CODE.swap(false, Relaxed).then(|| stop(Reason::Library));
    let found = if is_scan {
        breakpoint.or(watch).inspect(|&hit| link.last_hit.set(hit));
        step.inspect(|&step| link.last_step.set(step));
        None
    } else {
        watch.or(breakpoint).or(step).or(library)
    };
    let interrupt = (link.interrupt.load(Relaxed) != 0).then(|| stop(Reason::Interrupt));
    if let Some(stop) = found.or(is_over.then(|| stop(Reason::Limit))).or(interrupt) {
        halt(stop);
    }
}

/// Whether the runner is outside the intercepted calls that it has begun since the user's position. gdb would lose its
/// way in the runtime's frames.
fn is_at_users_depth() -> bool {
    let (frames, users) = (tls::get::<{ tls::FRAMES }>() as u64, link().step_frames.load(Relaxed));
    frames == 0 || users != 0 && frames >= users
}

/// Reports `stop`, and waits for the next request.
fn halt(stop: Stop) {
    let link = link();
    link.stop.set(stop);
    link.state.store(HALTED, Release);
    syscall::futex_wake(&link.state, 1);
    while link.state.load(Acquire) != RUNNING {
        syscall::futex_wait(&link.state, HALTED, Some(LAUNCHER_POLL_MS));
        log::exit_if_orphaned();
    }
    take_request();
}

fn take_request() {
    let wanted = &link().breakpoints;
    let added = wanted.get().filter(|&address| !ARMED.contains(address));
    let removed = ARMED.get().filter(|&address| !wanted.contains(address));
    added.chain(removed).for_each(|address| dbi::flush(&(address..address + 1)));
    ARMED.set(wanted.get());
    watch_tool::set(&link().watches);
}

/// Halts the debugged process before a signal ends it. `interrupted` has the thread's registers.
pub(crate) fn before_fatal_signal(thread: &mut Thread, number: u32, interrupted: &mut signal::Context) {
    if runner().is_none() {
        return;
    }
    let general = core::array::from_fn(|register| *interrupted.operand(register));
    let context = Context { general, flags: *interrupted.flags_register(), ip: interrupted.pc() as u64 };
    natively(|| {
        // SAFETY: this runs natively in a translated thread.
        let progress = unsafe { Progress::current() };
        if is_runner(progress) {
            let address = core::ptr::from_ref(core::hint::black_box(&context)).expose_provenance() as u64;
            (thread.serial.view.context, thread.serial.view.vectors) = (address, 0);
            let at = Moment::after(clock(progress));
            halt(Stop { at, thread: thread.index, reason: Reason::Signal(number), access: None });
            // The other threads only finish their records now.
            RUNNER.store(core::ptr::null_mut(), Relaxed);
        }
    });
}
