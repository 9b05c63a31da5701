//! Brings a process under the scheduler, and into the domain of the processes that share memory.
//!
//! A process runs untranslated until it has a reason: a second thread, shared memory, a timer whose signals may
//! interrupt it anywhere, or generated code. Each such occasion is a *trigger*, and a replay counts them.

use super::queue::{self, Queue};
use super::{
    debugger, driven, follows_schedule, leaving, log, natively, policy, position, recording, replaying, script, stalls,
};
use crate::state::control::{self, Mode};
use crate::state::level::is_syscall_level;
use crate::state::thread::Thread;
use crate::state::{log as messages, shared_mappings};
use crate::stream::unsupported;
use crate::tools::dbi;
use crate::upcalls::{self, Action};
use core::ffi::CStr;
use core::ops::RangeInclusive;
use core::sync::atomic::AtomicBool;
use core::sync::atomic::Ordering::{Acquire, Relaxed};
use relive_dbi::Progress;
use relive_sys::linux::constants::{MAP_ANONYMOUS, PROT_EXEC, PROT_WRITE, SIG_IGN};
use relive_sys::linux::syscall;
use relive_sys::linux::syscall::number::{ALARM, MMAP, MPROTECT, PKEY_MPROTECT, SETITIMER, SHMAT, TIMER_SETTIME};
use relive_trace::control::flag;
use relive_trace::schedule::{Entry, FIRST_INSTRUCTION, Wake};

/// How often a process that waits for a killed process checks on it.
const POLL_MS: u32 = 20;

static HAS_HAD_THREADS: AtomicBool = AtomicBool::new(false);
static HAS_LIBRARY_THREADS: AtomicBool = AtomicBool::new(false);

/// Whether this process has ever tried to create a thread.
#[inline]
pub(crate) fn has_had_threads() -> bool {
    HAS_HAD_THREADS.load(Relaxed)
}

/// Called before the creation event of a thread.
pub(crate) fn before_thread(thread: &Thread) {
    consider(thread);
    let is_first = !HAS_HAD_THREADS.swap(true, Relaxed);
    if is_first && control::has_flag(flag::DRIVEN) && !thread.serial.is_on() && translate() {
        driven::set_driven(true);
        thread.serial.recording.is_logged.set(false);
        begin(thread, None, false);
    }
}

/// Called before `MPI_Init` if the library's threads are to take turns too. The library may create threads
/// there, so this is the last trigger that can count.
pub fn before_library_threads(thread: &Thread) {
    consider(thread);
    HAS_LIBRARY_THREADS.store(true, Relaxed);
}

/// Called before `MPI_Init` otherwise. The library's threads then stay native if the process is translated later.
pub fn before_native_threads() {
    relive_dbi::allow_native_threads();
}

/// Called at the end of the runtime's start-up in a new image, with the program's arguments.
pub fn image_starts<'a>(arguments: impl Iterator<Item = &'a CStr>) {
    for (index, argument) in arguments.enumerate() {
        Action::HasArgument(argument).report();
        if control::has_environment() && policy::is_chaotic() {
            if index == 0 {
                policy::note_program(argument.to_bytes());
            }
            let parts = super::arguments::lasting_parts(argument.to_bytes());
            parts.flat_map(|part| part.iter().chain(b"/")).for_each(|&byte| script::extend_process_key(byte.into()));
        }
    }
    if control::has_environment() && policy::is_chaotic() {
        script::image_starts(crate::state::thread::current());
        stalls::process_starts(crate::state::thread::current());
    }
    // Other processes may have run between the event of `execve` and the call. If this image's timestamps were lower
    // than theirs, a replay would make them wait for an image that starts only after their runs.
    if control::has_environment() && control::has_flag(flag::SERIAL) {
        let thread = crate::state::thread::current();
        match control::mode() {
            Mode::Record => thread.join_clock(control::control_block().scheduler.shared.clock.load(Relaxed)),
            Mode::Replay => thread.replay.note_joined(),
            Mode::Off => {}
        }
    }
    begin_debugging();
}

/// If this is the process that the gdb server debugs, makes it halt before its next instruction. It has one thread.
fn begin_debugging() {
    if control::is_debugged() && translate() {
        debugger::begin(crate::state::thread::current());
    }
}

/// Brings the process, which has one thread, into the translator. Returns whether that has succeeded.
fn translate() -> bool {
    // SAFETY: the process has one thread, besides those of `before_native_threads`.
    let Err(why) = (unsafe { dbi::begin_scheduled() }) else { return true };
    messages::line(format_args!("the serial level cannot translate process {}: {why}", control::pid()));
    unsupported::refuse("a process without the translator", 0);
    false
}

/// Whether the system call with this number can start a timer that sends signals.
pub(crate) const fn arms_timer(number: usize) -> bool {
    matches!(number, SETITIMER | TIMER_SETTIME | ALARM)
}

/// Called after each system call of the program that does not take the fast path.
#[inline]
pub(crate) fn after_syscall(thread: &Thread, number: usize, arguments: &[usize; 6], result: isize) {
    if result < 0 || !control::has_flag(flag::SERIAL) || thread.vfork.is_running() {
        return;
    }
    let [_, _, protection, flags, ..] = *arguments;
    let is_executable = protection & PROT_EXEC != 0;
    let is_trigger = match number {
        _ if arms_timer(number) => number != ALARM || arguments[0] != 0,
        MPROTECT | PKEY_MPROTECT => is_executable,
        MMAP if is_executable && (protection & PROT_WRITE != 0 || flags & MAP_ANONYMOUS != 0) => true,
        MMAP | SHMAT => shared_mappings::has_shared_memory(),
        _ => false,
    };
    if is_trigger {
        consider(thread);
        share_if_needed(thread);
    }
}

/// Counts a trigger. A replayed process comes under the scheduler at the one at which it did in the recording.
fn consider(thread: &Thread) {
    if thread.serial.progress.get().is_some() || !control::has_flag(flag::SERIAL) || !control::has_environment() {
        return;
    }
    thread.serial.triggers.set(thread.serial.triggers.get() + 1);
    let trigger = thread.serial.triggers.get();
    let starts = if control::mode() == Mode::Replay {
        thread.serial.replaying.starts_at(trigger)
    } else {
        // Threads that already run natively cannot be brought into the translator.
        !HAS_HAD_THREADS.load(Relaxed) && !HAS_LIBRARY_THREADS.load(Relaxed)
    };
    if starts && translate() {
        begin(thread, Some(trigger), false);
        share_if_needed(thread);
    }
}

/// Like [`begin`], at the syscall level.
pub(super) fn begin_at_first_instruction(thread: &Thread, is_shared: bool) {
    if follows_schedule() && !thread.serial.replaying.starts_at(FIRST_INSTRUCTION) {
        upcalls::park(&thread.replay);
    }
    begin(thread, Some(FIRST_INSTRUCTION), is_shared);
}

/// Makes the only thread of a process begin its first run.
fn begin(thread: &Thread, trigger: Option<u64>, is_shared: bool) {
    if leaving::has_left() {
        return;
    }
    let mut has_run = true;
    natively(|| {
        // SAFETY: this runs natively in a translated thread.
        attach(thread, unsafe { Progress::current() });
        if follows_schedule() {
            replaying::reset();
            has_run = replaying::resume(thread).is_some();
            return;
        }
        queue::reset(is_shared);
        super::marks::reset_clock();
        policy::begin();
        let Some(member) = Queue::lock(thread.tid.get()).add_thread(thread.tid.get(), thread.index.get()) else {
            has_run = false;
            return detach(thread);
        };
        thread.serial.recording.member.set(member);
        script::added(thread, None);
        if let Some(trigger) = trigger {
            log::append(thread, Entry::Start { trigger });
        }
        recording::first_run(thread);
    });
    match control::process_mode() {
        _ if has_run => {}
        Mode::Replay => upcalls::park(&thread.replay),
        _ => unsupported::refuse("more threads than the serial level allows", 0),
    }
}

/// Called first in a new thread, when libc has set it up. Returns `false` in a replay if the thread never ran.
pub(crate) fn thread_started(thread: &Thread) -> bool {
    if !thread.serial.is_on() {
        return true;
    }
    let progress = thread.serial.progress();
    let mut has_run = true;
    natively(|| {
        if control::process_mode() != Mode::Replay {
            return recording::start_logging(thread);
        }
        thread.tid.set(syscall::gettid());
        thread.replay.slot().tid.store(thread.tid.get(), Relaxed);
        attach(thread, progress);
        has_run = replaying::resume(thread).is_some();
        if !has_run {
            detach(thread);
        }
    });
    has_run
}

/// Connects a thread's state with its tick counter.
pub(super) fn attach(thread: &Thread, progress: &'static Progress) {
    progress.owner.store(core::ptr::from_ref(thread).addr(), Relaxed);
    thread.serial.progress.set(Some(progress));
    thread.serial.base.set(progress.ticks());
    thread.serial.counted.set(progress.ticks());
}

fn detach(thread: &Thread) {
    thread.serial.progress.take().inspect(|progress| progress.owner.store(0, Relaxed));
}

/// Opens the schedule of a thread whose replay begins.
pub(crate) fn open(thread: &Thread) {
    thread.serial.replaying.replace(replaying::State::of(thread.index.get()));
}

/// Called in a fork child that has its own identity. It comes under the scheduler if its parent `was_on`.
pub(crate) fn forked(thread: &Thread, was_on: bool) {
    HAS_HAD_THREADS.store(false, Relaxed);
    HAS_LIBRARY_THREADS.store(false, Relaxed);
    script::extend_process_key(thread.child_number.get().into());
    script::log_process_key();
    driven::set_driven(false);
    if is_syscall_level() {
        begin_at_first_instruction(thread, shared_mappings::has_shared_memory());
    } else if was_on {
        begin(thread, None, shared_mappings::has_shared_memory());
    }
    stalls::process_starts(thread);
    begin_debugging();
}

/// In a recording, moves a process that has shared memory into the shared domain. A replay follows the schedule.
fn share_if_needed(thread: &Thread) {
    let is_needed = shared_mappings::has_shared_memory() && !queue::is_shared();
    if is_needed && thread.serial.is_on() && !leaving::has_left() && control::mode() == Mode::Record {
        natively(|| share(thread));
    }
}

/// Ends the thread's run in its process's own domain, and begins one in the shared domain.
pub(super) fn share(thread: &Thread) {
    let index = thread.serial.recording.member.get();
    let own = queue::member(index);
    log::append(thread, Entry::Wait(position(thread)));
    Queue::lock(thread.tid.get()).begin_sharing(index);
    let mut has_slept_long = false;
    loop {
        let bell = own.bell.load(Acquire);
        if Queue::lock(thread.tid.get()).poll_shared(index, has_slept_long) {
            break;
        }
        has_slept_long = syscall::futex_wait(&own.bell, bell, Some(POLL_MS)) != 0;
    }
    recording::resume(thread, Wake::Woken);
}

/// Called when the program sets a signal's action. A thread that waits for ever may be waiting for that handler. Not so
/// for faults, or for the signals with which a user ends a program.
pub(crate) fn note_action(signal: u32, handler: usize) {
    /// `SIGHUP` to `SIGFPE`, `SIGSEGV`, `SIGPIPE`, `SIGTERM`, `SIGSYS`, and libc's own two.
    const NOT_AWAITED: [RangeInclusive<u32>; 5] = [1..=8, 11..=11, 13..=13, 15..=15, 31..=33];
    stalls::note_action(signal, handler > SIG_IGN);
    if handler > SIG_IGN && !NOT_AWAITED.iter().any(|signals| signals.contains(&signal)) {
        queue::MAY_BE_SIGNALLED.store(true, Relaxed);
    }
}
