//! The debugged process's side of the gdb server: it counts the process's clock, and halts where the server asks.
//!
//! Only the *runner*, the thread whose run it is, comes here, and it does so natively. Extra stops have no effect on
//! the schedule, so every pass has the same moments. `docs/internals/debugger.md` describes the design.

mod checkpoint;
mod conditions;
pub(super) mod diversion;
pub(crate) mod history;
pub(super) mod libc_ids;
mod libraries;
pub(crate) mod locks;
pub(super) mod names;
pub(super) mod signals;
pub(super) mod uncounted;

use super::{driven, natively};
use crate::state::thread::{self, Thread};
use crate::state::{control, level, log, shared_mappings};
use crate::tools::dbi::{self, heap_watch, watch_tool};
use crate::upcalls::functions;
pub(crate) use checkpoint::allow_checkpoint;
pub(super) use checkpoint::sleep;
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use core::sync::atomic::{AtomicPtr, AtomicU32, AtomicU64};
use libraries::HAS_NEW_CODE;
pub(crate) use libraries::note_code;
pub(super) use libraries::note_translation;
use relive_dbi::{Context, Gpr, Pace, Progress, SyscallAction};
use relive_sys::abi::tls;
use relive_sys::linux::signal::own_code;
use relive_sys::linux::syscall::{
    self,
    number::{EXIT_GROUP, MADVISE, SETPGID},
    syscall6,
};
use relive_trace::control::TurnSlot;
use relive_trace::control::debugger::{
    Breakpoints, HALTED, Link, Moment, RUNNING, Reason, SharedMoment, Stop, ThreadView, command,
};

/// A running process looks at [`Link::interrupt`] at least once in this many ticks.
const POLL_TICKS: u64 = 1 << 18;
/// How often a halted thread checks that the launcher is alive.
const LAUNCHER_POLL_MS: u32 = 200;

/// The runner's counter, or null if this process is not debugged.
static RUNNER: AtomicPtr<Progress> = AtomicPtr::new(core::ptr::null_mut());
static RUNNER_STATE: AtomicPtr<Thread> = AtomicPtr::new(core::ptr::null_mut());
static RUNNER_INDEX: AtomicU32 = AtomicU32::new(0);
/// The clock is this plus the runner's ticks.
static CLOCK_OFFSET: AtomicU64 = AtomicU64::new(0);
/// The clock when its run began.
static RUN_START: AtomicU64 = AtomicU64::new(0);
/// The last moment at which the runner was looked at. A thread can stop several times before one instruction.
static SEEN: SharedMoment = SharedMoment::new();
/// The number of context switches that have begun at a stop.
static PREEMPTIONS: AtomicU64 = AtomicU64::new(0);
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
pub(super) fn begin(thread: &Thread) {
    natively(|| {
        let (link, runtime) = (link(), own_code());
        link.auxv.store(AUXV.load(Relaxed), Relaxed);
        link.store_buffers.store(super::store_buffer::address(), Relaxed);
        link.runtime[0].store(runtime.start as u64, Relaxed);
        link.runtime[1].store(runtime.end as u64, Relaxed);
        link.pid.store(control::remember_debugged_pid(), Relaxed);
        libc_ids::choose(thread);
        libc_ids::install();
        names::begin(thread);
        libc_ids::finish_start();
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
    watch_tool::forget();
}

fn runner() -> Option<&'static Progress> {
    // SAFETY: the pointer is null, or points into a spill area, which is never freed.
    unsafe { RUNNER.load(Relaxed).as_ref() }
}

/// The runner's state. Only the runner may call this.
fn runner_state() -> &'static Thread {
    // SAFETY: `run_begins` has stored the address of the calling thread's state, which outlives the thread.
    unsafe { &*RUNNER_STATE.load(Relaxed) }
}

/// Whether this is the debugged process.
#[inline]
pub(super) fn is_on() -> bool {
    runner().is_some()
}

pub(super) fn is_runner(progress: &Progress) -> bool {
    core::ptr::eq(RUNNER.load(Relaxed), progress)
}

pub(super) fn is_breakpoint(address: u64) -> bool {
    ARMED.contains(address) || uncounted::is_goal(address)
}

fn clock(runner: &Progress) -> u64 {
    CLOCK_OFFSET.load(Relaxed).wrapping_add(runner.ticks())
}

/// The clock, or 0 if this process is not debugged.
pub(super) fn now() -> u64 {
    runner().map_or(0, clock)
}

/// Sets the clock at the start of a run.
pub(super) fn set_clock(now: u64) {
    let Some(runner) = runner() else { return };
    CLOCK_OFFSET.store(now.wrapping_sub(runner.ticks()), Relaxed);
    RUN_START.store(now, Relaxed);
    plan(runner);
}

/// Called in a thread whose run begins.
pub(super) fn run_begins(thread: &Thread, progress: &'static Progress) {
    let Some(previous) = runner() else { return };
    note_run(clock(previous));
    note_last_write(clock(previous));
    RUN_START.store(clock(previous), Relaxed);
    RUNNER_STATE.store(core::ptr::from_ref(thread).cast_mut(), Relaxed);
    CLOCK_OFFSET.store(clock(previous).wrapping_sub(progress.ticks()), Relaxed);
    RUNNER.store(core::ptr::from_ref(progress).cast_mut(), Relaxed);
    RUNNER_INDEX.store(thread.index.get(), Relaxed);
    let (fs_base, [context, vectors]) = (tls::thread_pointer() as u64, progress.register_addresses());
    let word = |offset: isize| fs_base.wrapping_add_signed(offset as i64);
    let (outer, frames) = (word(tls::offset::<{ tls::OUTER }>()), word(tls::offset::<{ tls::FRAMES }>()));
    let (fs_base, name) = (level::program_thread_pointer(), thread.serial.name.address());
    thread.serial.view.set(ThreadView { context, vectors, fs_base, outer, frames, name, ..thread.serial.view.get() });
    control::turns()[thread.index.get() as usize]
        .view
        .store(thread.serial.view.as_ptr().expose_provenance() as u64, Release);
    if shared_mappings::has_shared_memory() && !watch_tool::wants_every_write() {
        // Another process may have run.
        watch_tool::may_change(progress);
    }
    plan(progress);
}

/// Called when a recorded run has begun. Ends the request here if it has asked for that run.
pub(super) fn note_ticket(ticket: u64) {
    let Some(runner) = runner() else { return };
    let run = &link().run;
    run.ticket.store(ticket, Relaxed);
    run.start.store(clock(runner), Relaxed);
    if run.wanted.load(Relaxed).wrapping_sub(1) <= ticket {
        link().limit.set(Moment { clock: clock(runner), ip: 0 });
        plan(runner);
    }
}

/// Notes that the runner has run up to the clock value `now`. A backward step looks there.
fn note_run(now: u64) {
    if now != RUN_START.load(Relaxed) && link().stepper.load(Relaxed) == RUNNER_INDEX.load(Relaxed) + 1 {
        link().stepper_ran_until.store(now + 1, Relaxed);
    }
}

/// Notes a write that the runner has made in the runtime at the end of its run. The next stop is another thread's.
fn note_last_write(now: u64) {
    if watch_tool::wants_every_write()
        && let Some((index, _)) = watch_tool::take_hit()
    {
        let at = Moment { clock: now + 1, ip: 0 };
        link().last_hit.set(Stop {
            at,
            thread: RUNNER_INDEX.load(Relaxed),
            reason: Reason::Watch(index),
            access: None,
        });
    }
}

/// Keeps watchpoints from firing for what the scheduler itself has just written.
pub(super) fn ignore_changes() {
    if is_on() {
        watch_tool::set(&link().watches);
    }
}

/// Called in the thread that is about to create `child`.
pub(super) fn before_clone(child: &Thread) {
    if let Some(runner) = runner() {
        libc_ids::choose(child);
        names::inherit(runner_state(), child);
        runner.stop_by(0);
    }
}

/// Called when a thread has executed its last instruction.
pub(super) fn thread_ends(progress: &Progress) {
    if is_runner(progress) {
        libc_ids::abandon_robust_mutexes(runner_state());
        control::turns()[RUNNER_INDEX.load(Relaxed) as usize].view.store(0, Release);
    }
}

/// Blocks a thread whose recording has ended until the process ends.
pub(crate) fn hold(slot: &TurnSlot) -> ! {
    /// How often the parked thread wakes to check on the server.
    const POLL_NS: u64 = 20_000_000;
    while control::has_gdb_server() {
        let seen = checkpoint::PARKED_BELL.load(Acquire);
        let rest = || _ = sleep(thread::current_if_known(), &checkpoint::PARKED_BELL, seen, Some(POLL_NS));
        if dbi::is_scheduled() {
            natively(rest);
        } else {
            rest();
        }
        slot.tid.store(syscall::gettid(), Relaxed);
        log::exit_if_orphaned();
    }
    log::hold()
}

/// Called before a system call of the runner. Returns what becomes of it, unless that is left to the scheduler.
pub(super) fn before_syscall(runner: &Progress, number: usize, arguments: &[usize; 6]) -> Option<SyscallAction> {
    watch_tool::may_change(runner);
    if diversion::is_on() {
        return Some(diversion::filter(number, arguments).unwrap_or_else(|reason| {
            loop {
                halt(Stop { at: SEEN.get(), thread: RUNNER_INDEX.load(Relaxed), reason, access: None });
            }
        }));
    }
    // If the recording ends in this call, the server has to know when that was.
    link().last_call[0].store(clock(runner), Relaxed);
    link().last_call[1].store(RUNNER_INDEX.load(Relaxed).into(), Relaxed);
    in_any_process(Some(runner_state()), number, arguments)
}

/// The part of [`before_syscall`] for each process that a checkpoint may copy.
pub(super) fn in_any_process(thread: Option<&Thread>, number: usize, arguments: &[usize; 6]) -> Option<SyscallAction> {
    if let Some(thread) = thread
        && number == EXIT_GROUP
    {
        libc_ids::abandon_robust_mutexes(thread);
    }
    (number == MADVISE).then(|| checkpoint::advise(arguments[2]))
}

/// Called when the runner begins an event.
#[cold]
pub(super) fn before_event(thread: &Thread) {
    thread.serial.entered.set(thread.replay.events() + 1);
    if let Some(runner) = runner().filter(|_| is_goal(thread.serial.entered.get())) {
        runner.stop_by(0);
    }
}

/// Whether the runner is to halt once it has completed this many events.
fn is_goal(events: u64) -> bool {
    let [thread, wanted] = link().event.each_ref().map(|word| word.load(Relaxed));
    thread == u64::from(RUNNER_INDEX.load(Relaxed)) + 1 && events >= wanted
}

fn steps(now: u64) -> bool {
    link().stepper.load(Relaxed) == RUNNER_INDEX.load(Relaxed) + 1 && now >= link().steps_from.load(Relaxed)
}

/// Sets the tick at which the runner stops next. Returns how it goes on if it is at a stop.
fn plan(runner: &Progress) -> Pace {
    let (link, now) = (link(), clock(runner));
    let limit = link.limit.get().clock;
    let is_close = watch_tool::needs_step() || now >= limit || steps(now) || HAS_NEW_CODE.load(Relaxed);
    let is_close = is_close || is_goal(runner_state().serial.entered.get()) || history::open_call().is_some();
    let steps_from = Some(link.steps_from.load(Relaxed)).filter(|&from| from > now);
    let next = limit.min(steps_from.unwrap_or(u64::MAX));
    runner.stop_by(runner.ticks() + if is_close { 0 } else { (next - now).min(POLL_TICKS) });
    if is_close { Pace::Step } else { Pace::Run }
}

/// Handles a stop of the runner before the instruction at `context.ip`. `schedule` is the scheduler's part of it.
pub(super) fn stop(runner: &Progress, context: &mut Context, schedule: impl FnOnce(&mut Context) -> Pace) -> Pace {
    let (ip, before) = (context.ip, clock(runner));
    libc_ids::await_rest();
    functions::halts(context);
    if !super::restoring::is_on()
        && !is_starting_up(context)
        && let Some(diverted) = arrive(Moment { clock: before, ip }, context, true)
    {
        return divert(runner, context, diverted);
    }
    runner.stop_by(u64::MAX);
    let preemptions = PREEMPTIONS.load(Relaxed);
    let pace = schedule(context);
    if context.ip != ip && !level::is_syscall_level() {
        // The thread's recording ends here, and it is on its way to being parked.
        return pace;
    }
    // Otherwise another address is that of a signal handler, or follows a spurious wake-up.
    if context.ip == ip && PREEMPTIONS.load(Relaxed) != preemptions {
        CLOCK_OFFSET.fetch_add(1, Relaxed);
        if let Some(diverted) = arrive(Moment { clock: clock(runner), ip }, context, false) {
            return divert(runner, context, diverted);
        }
    }
    if plan(runner) == Pace::Step { Pace::Step } else { pace }
}

fn divert(runner: &Progress, context: &mut Context, diverted: Context) -> Pace {
    *context = diverted;
    runner.allow(u64::MAX);
    plan(runner)
}

/// Called before a thread switch at a stop. The thread resumes without a tick, so the clock must advance another way.
pub(super) fn preempts(thread: &Thread, context: &Context) {
    static OUTSIDE_RUNTIME: u64 = 0;
    if runner().is_some() {
        PREEMPTIONS.fetch_add(1, Relaxed);
        // If the recording never resumes the thread, it is parked in the runtime and loses its registers.
        let serial = &thread.serial;
        serial.preempted.set(*context);
        let context = serial.preempted.as_ptr().expose_provenance() as u64;
        let outer = (&raw const OUTSIDE_RUNTIME).expose_provenance() as u64;
        serial.view.update(|view| ThreadView { context, outer, ..view });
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
    !level::is_syscall_level() && own_code().contains(&unsafe { (stack as *const usize).read() })
}

/// Halts at the moment `at` if the request says so. Unless the thread `has_moved`, it has only been resumed there.
/// Returns new registers if the server diverts it.
fn arrive(at: Moment, context: &Context, has_moved: bool) -> Option<Context> {
    let (link, previous) = (link(), SEEN.get());
    if at == previous && !diversion::is_on() {
        return None;
    }
    SEEN.set(at);
    let stop = |reason| Stop { at, thread: RUNNER_INDEX.load(Relaxed), reason, access: None };
    let watch = watch_tool::take_hit()
        .map(|(index, is_direct)| Stop { access: is_direct.then_some(previous), ..stop(Reason::Watch(index)) });
    let library = HAS_NEW_CODE.swap(false, Relaxed).then(|| stop(Reason::Library));
    let is_over = || at >= link.limit.get() || is_goal(runner_state().replay.events());
    let is_scan = || link.is_scan.load(Relaxed) != 0;
    let is_armed = || conditions::is_hit(context) || heap_watch::stops_at(at.ip);
    let breakpoint = || (has_moved && !is_over() && is_armed()).then(|| stop(Reason::Breakpoint));
    let is_out_of_range = || !(link.step_range[0].load(Relaxed)..link.step_range[1].load(Relaxed)).contains(&at.ip);
    let step = || {
        ((has_moved || is_scan()) && !is_over() && steps(at.clock) && is_at_users_depth() && is_out_of_range())
            .then(|| stop(Reason::Step))
    };
    let note = |watch: Option<Stop>| {
        note_hit(at, context, breakpoint(), watch);
        if let Some(step) = step() {
            link.last_step.set(step);
            history::log_step(at, context);
        }
        None
    };
    let found =
        if is_scan() { note(watch) } else { watch.or(breakpoint().filter(|_| counts_hit())).or_else(step).or(library) };
    let interrupt = (link.interrupt.load(Relaxed) != 0).then(|| stop(Reason::Interrupt));
    let diverted = halt(found.or(is_over().then(|| stop(Reason::Limit))).or(interrupt)?);
    // A scan includes the moment at which it begins.
    if is_scan() {
        note(None);
    }
    diverted
}

/// Notes the breakpoint or the watch that a scan passes at the moment `at`, if there is one.
fn note_hit(at: Moment, context: &Context, breakpoint: Option<Stop>, watch: Option<Stop>) {
    let only_thread = link().hit[0].load(Relaxed);
    let only_stack = link().hit_stack.load(Relaxed);
    let call = if history::watches_heap() {
        let returned = history::leave_heap(at, context).or(history::leave_malloc(at));
        breakpoint.and_then(|_| history::enter_heap(at, context)).or(returned)
    } else if only_stack != 0 && only_stack != context.general[usize::from(Gpr::RSP.number())] {
        None
    } else {
        breakpoint.filter(|stop| only_thread == 0 || only_thread == u64::from(stop.thread) + 1)
    };
    if let Some(hit) = call.or(watch) {
        link().last_hit.set(hit);
        link().hit_count.fetch_add(1, Relaxed);
    }
}

/// Called at each breakpoint. Returns whether the runner halts there.
fn counts_hit() -> bool {
    let [thread, left] = &link().hit;
    let thread = thread.load(Relaxed);
    thread == 0 || thread == u64::from(RUNNER_INDEX.load(Relaxed)) + 1 && left.fetch_sub(1, Relaxed) == 1
}

/// Whether the runner is outside the intercepted calls that it has begun since the user's position. gdb would lose its
/// way in the runtime's frames.
fn is_at_users_depth() -> bool {
    let (frames, users) = (tls::get::<{ tls::FRAMES }>() as u64, link().step_frames.load(Relaxed));
    frames == 0 || users != 0 && frames >= users
}

/// Reports `stop`, and waits for the next request to run. Returns new registers if that diverts the thread.
fn halt(stop: Stop) -> Option<Context> {
    let link = link();
    note_run(stop.at.clock);
    if level::is_syscall_level() {
        runner_state().serial.view.update(|view| ThreadView { fs_base: level::program_thread_pointer(), ..view });
    }
    loop {
        link.stop.set(stop);
        link.state.store(HALTED, Release);
        syscall::futex_wake(&link.state, 1);
        while link.state.load(Acquire) != RUNNING {
            syscall::futex_wait(&link.state, HALTED, Some(LAUNCHER_POLL_MS));
            // This reads a file, which is too slow for a short halt.
            if link.state.load(Acquire) != RUNNING {
                log::exit_if_orphaned();
            }
        }
        let command = link.command.load(Relaxed);
        if command == command::CHECKPOINT {
            checkpoint::take(runner_state());
            continue;
        }
        take_request();
        if command != command::CATCH_UP {
            return (command == command::DIVERT).then(diversion::begin);
        }
        catch_up(runner_state());
    }
}

/// Passes the run to the other threads until none of them makes progress.
fn catch_up(thread: &Thread) {
    let slots = control::turns();
    let events = || slots.iter().map(|slot| slot.events.load(Relaxed)).sum::<u64>();
    let progress = || (runner().map(clock), events());
    // The queue is in the order of arrival, but a thread for which another one waits goes first.
    let (mut last, mut idle_rounds, patience) = (progress(), 0, 2 * dbi::watched_threads());
    while idle_rounds < patience && driven::is_driven() && driven::yield_to_rival(thread) {
        idle_rounds = if core::mem::replace(&mut last, progress()) == last { idle_rounds + 1 } else { 0 };
    }
}

fn take_request() {
    let wanted = &link().breakpoints;
    let added = wanted.get().filter(|&address| !ARMED.contains(address));
    let removed = ARMED.get().filter(|&address| !wanted.contains(address));
    added.chain(removed).for_each(|address| dbi::flush(&(address..address + 1)));
    ARMED.set(wanted.get());
    uncounted::set_goal(link().limit.get());
    watch_tool::set(&link().watches);
}
