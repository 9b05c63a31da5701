//! Checkpoints of the debugged process. A checkpoint is a fork that does nothing but fork again when the server asks.
//! Each of its children recreates the other threads and becomes the debugged process.
//!
//! All threads but the runner sleep in [`sleep`]. For a checkpoint they wake up and suspend themselves.
//!
//! The other processes of the replay are copied in the same way. In each, the first thread that sees the server's request
//! takes the runner's part.

use super::super::queue::{self, Queue};
use super::super::{driven, natively, replaying};
use super::{libc_ids, link};
use crate::state::thread::{self, Thread};
use crate::state::{control, log, protection_keys, vfork_child};
use crate::tools::dbi;
use core::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release, SeqCst};
use core::sync::atomic::{AtomicBool, AtomicU32};
use relive_dbi::SyscallAction;
use relive_sys::abi::tls;
use relive_sys::linux::constants::{SIGCHLD, SIGKILL};
use relive_sys::linux::syscall::number::{CLONE, RT_SIGPENDING};
use relive_sys::linux::syscall::{self, syscall6};
use relive_sys::linux::thread_copy::{self, KernelState};
use relive_sys::linux::{clock, syscall_dispatch};
use relive_sys::sync::lock::Lock;
use relive_trace::control::debugger::NO_COPY;

/// The runner gives up once no further thread has suspended itself for this long, or for a twentieth of it in another
/// process than the debugged one. There is then silently no checkpoint.
const GATHER_TIMEOUT_NS: u64 = 1_000_000_000;
/// Set in [`SUSPENDED`] by a thread that cannot be copied.
const REFUSED: u32 = 1 << 31;
/// How often a checkpoint or a paused process checks that the launcher is alive.
const LAUNCHER_POLL_MS: u32 = 500;

/// A suspended thread. The record lies on that thread's stack.
struct Suspended {
    stack: usize,
    fs_base: usize,
    /// The address of the next record, or 0.
    next: usize,
}

/// The address of the first record.
static FIRST: Lock<usize> = Lock::new(0);
/// Counts the beginnings and ends of checkpoints, so it is odd while the threads are to suspend themselves.
static PHASE: AtomicU32 = AtomicU32::new(0);
/// The number of suspended threads. In a new copy it falls as they get ready.
static SUSPENDED: AtomicU32 = AtomicU32::new(0);
/// The number of the last pause that this process has seen.
static LAST_PAUSE: AtomicU32 = AtomicU32::new(0);
/// Whether the program has memory that a fork would not copy.
static HAS_UNCOPIED_MEMORY: AtomicBool = AtomicBool::new(false);
/// What threads sleep on whose recording has ended.
pub(super) static PARKED_BELL: AtomicU32 = AtomicU32::new(0);

/// Like [`clock::futex_wait`], for a thread that waits for its next run. It must run natively.
pub(in crate::scheduler) fn sleep(thread: Option<&Thread>, bell: &AtomicU32, seen: u32, timeout: Option<u64>) -> bool {
    libc_ids::rests(thread);
    !takes_part(thread) && clock::futex_wait(bell, seen, timeout)
}

/// Lets the server copy this process, if it wants to. Called now and then by a thread that waits for another process.
pub(crate) fn allow_checkpoint() {
    let thread = thread::current_if_known();
    if pause().is_none() || thread.is_some_and(|thread| thread.vfork.is_running()) {
        return;
    }
    if dbi::is_scheduled() {
        natively(|| _ = takes_part(thread));
    } else {
        takes_part(thread);
    }
}

/// The number of the pause that the server wants, unless this is the debugged process.
fn pause() -> Option<u32> {
    let number = link().processes.pause.load(Acquire);
    (!number.is_multiple_of(2) && !control::is_debugged()).then_some(number)
}

fn await_end_of(wanted: Option<u32>) {
    while let Some(number) = wanted
        && pause() == wanted
    {
        syscall::futex_wait(&link().processes.pause, number, Some(LAUNCHER_POLL_MS));
        log::exit_if_orphaned();
    }
}

/// Does the calling thread's part in a checkpoint. Returns false if none is being taken.
fn takes_part(thread: Option<&Thread>) -> bool {
    if let Some((thread, number)) = thread.zip(pause())
        && LAST_PAUSE.swap(number, AcqRel) != number
    {
        take(thread);
        return true;
    }
    let phase = PHASE.load(SeqCst);
    if phase.is_multiple_of(2) {
        return false;
    }
    let mask = syscall::block_signals();
    let key_rights = protection_keys::rights();
    match copyable_state() {
        Some(state) if thread_copy::suspend(wait_for_fork, phase as usize) => {
            adopt_copy(thread, &state);
            // The new kernel thread has inherited the runner's rights, which the translator does not save.
            if let Some(rights) = key_rights {
                protection_keys::set_rights(rights);
            }
            SUSPENDED.fetch_sub(1, AcqRel);
            syscall::futex_wake(&SUSPENDED, 1);
            await_end_of(Some(LAST_PAUSE.load(Acquire)));
        }
        Some(_) => {}
        None => {
            SUSPENDED.fetch_or(REFUSED, AcqRel);
            syscall::futex_wake(&SUSPENDED, 1);
            syscall::futex_wait(&PHASE, phase, None);
        }
    }
    syscall::set_signal_mask(mask);
    true
}

extern "C" fn wait_for_fork(stack: usize, phase: usize) {
    let mut first = FIRST.lock();
    if PHASE.load(SeqCst) != phase as u32 {
        return;
    }
    let record = Suspended { stack, fs_base: tls::thread_pointer(), next: *first };
    *first = core::ptr::from_ref(core::hint::black_box(&record)).expose_provenance();
    SUSPENDED.fetch_add(1, AcqRel);
    drop(first);
    syscall::futex_wake(&SUSPENDED, 1);
    while PHASE.load(SeqCst) == phase as u32 {
        syscall::futex_wait(&PHASE, phase as u32, None);
    }
}

/// The calling thread's state, unless a signal is pending, which a fork would lose. All signals must be blocked.
fn copyable_state() -> Option<KernelState> {
    let mut pending = 0u64;
    // SAFETY: the kernel writes one signal set.
    unsafe { syscall6(RT_SIGPENDING, (&raw mut pending).addr(), size_of::<u64>(), 0, 0, 0, 0) };
    KernelState::save().filter(|_| pending == 0)
}

/// Handles `madvise`. Advice for forks is dropped if the recording has no other process, and else rules checkpoints out.
pub(super) fn advise(advice: usize) -> SyscallAction {
    const MADV_DONTFORK: usize = 10;
    const MADV_WIPEONFORK: usize = 18;
    if matches!(advice, MADV_DONTFORK | MADV_WIPEONFORK) {
        let own = control::plan().process(control::process()).pid;
        if control::plan().processes().iter().all(|process| process.pid == own) {
            return SyscallAction::Return(0);
        }
        HAS_UNCOPIED_MEMORY.store(true, Relaxed);
    }
    SyscallAction::Execute
}

/// Forks a sibling, so that the server can wait for it and the program has no further child.
fn fork_sibling() -> isize {
    const CLONE_PARENT: usize = 0x8000;
    // SAFETY: the child continues on its copy of this stack.
    unsafe { syscall6(CLONE, CLONE_PARENT | SIGCHLD as usize, 0, 0, 0, 0, 0) }
}

fn announce(pid: isize) {
    link().copy.store(u32::try_from(pid).unwrap_or(NO_COPY), Release);
    syscall::futex_wake(&link().copy, 1);
}

/// Tells the server that this process has made the fork `pid`, or has failed to. Then waits for the other processes.
fn answer(own: u32, pid: isize) {
    if control::is_debugged() {
        return announce(pid);
    }
    let wanted = Some(LAST_PAUSE.load(Acquire));
    match link().processes.find(own).filter(|_| pause() == wanted) {
        Some(entry) => entry.answer.store(u32::try_from(pid).unwrap_or(NO_COPY), Release),
        None if pid > 0 => _ = syscall::tgkill(pid as u32, pid as u32, SIGKILL),
        None => {}
    }
    await_end_of(wanted);
}

/// Makes all other threads suspend themselves. Returns whether they have.
fn gather(runner: &Thread) -> bool {
    PHASE.fetch_add(1, SeqCst);
    replaying::ring_all();
    Queue::lock(runner.tid.get()).of_process().for_each(|(_, member)| queue::ring(&member.bell));
    queue::ring(&PARKED_BELL);
    loop {
        let count = SUSPENDED.load(Acquire);
        if count as usize + 1 >= dbi::watched_threads() {
            return count & REFUSED == 0;
        }
        let timeout_ns = if control::is_debugged() { GATHER_TIMEOUT_NS } else { GATHER_TIMEOUT_NS / 20 };
        if clock::futex_wait(&SUSPENDED, count, Some(timeout_ns)) {
            return false;
        }
    }
}

/// Takes a checkpoint if that is possible, and announces its process id. Also returns in each copy that the checkpoint
/// makes later.
pub(super) fn take(runner: &Thread) {
    let mask = syscall::block_signals();
    let own = control::pid();
    // A `vfork` child would come back as a thread, and its exit would end the copy. One may also begin during `gather`.
    let is_possible = !HAS_UNCOPIED_MEMORY.load(Relaxed) && !vfork_child::is_any_running();
    if let Some(state) = copyable_state().filter(|_| is_possible) {
        let is_gathered = gather(runner) && !vfork_child::is_any_running();
        let mut first = FIRST.lock();
        let pid = if is_gathered { fork_sibling() } else { -1 };
        let suspended = core::mem::take(&mut *first);
        if pid != 0 {
            answer(own, pid);
        }
        PHASE.fetch_add(1, SeqCst);
        drop(first);
        if pid == 0 {
            make_copies();
            LAST_PAUSE.store(pause().unwrap_or(0), Release);
            replace_original(runner, &state, suspended);
            if !control::is_debugged() {
                answer(own, control::pid() as isize);
            }
        } else {
            SUSPENDED.store(0, Release);
            syscall::futex_wake(&PHASE, i32::MAX as u32);
        }
    } else {
        answer(own, -1);
    }
    syscall::set_signal_mask(mask);
}

/// The life of a checkpoint. Returns only in its copies.
fn make_copies() {
    let (wanted, own) = (&link().restore, syscall::getpid());
    loop {
        match wanted.compare_exchange(own, 0, AcqRel, Acquire) {
            Ok(_) => match fork_sibling() {
                0 => return,
                pid => announce(pid),
            },
            Err(other) => {
                if syscall::futex_wait(wanted, other, Some(LAUNCHER_POLL_MS)) != 0 && control::has_lost_launcher() {
                    syscall::exit_group(125);
                }
            }
        }
    }
}

/// Publishes the new process id, and recreates the threads whose list begins at `suspended`.
fn replace_original(runner: &Thread, state: &KernelState, mut suspended: usize) {
    let (old, new) = (control::pid(), control::remember_pid_of_copy());
    let slots = control::turns().iter().map(|slot| &slot.pid).chain([&control::process_slot().pid, &link().pid]);
    slots.for_each(|pid| _ = pid.compare_exchange(old, new, Relaxed, Relaxed));
    Queue::lock(new).of_process().for_each(|(_, member)| member.pid.store(new, Relaxed));
    adopt_copy(Some(runner), state);
    while suspended != 0 {
        // SAFETY: the record's thread was suspended during the fork, and has not been resumed yet.
        unsafe {
            let Suspended { stack, fs_base, next } = core::ptr::with_exposed_provenance::<Suspended>(suspended).read();
            suspended = next;
            if thread_copy::resume(stack, fs_base) < 0 {
                syscall::exit_group(125);
            }
        }
    }
    while let left @ 1.. = SUSPENDED.load(Acquire) {
        syscall::futex_wait(&SUSPENDED, left, None);
    }
}

/// Makes the calling kernel thread the one of `thread`. libc keeps the id that it has.
fn adopt_copy(thread: Option<&Thread>, state: &KernelState) {
    // SAFETY: the calling thread is the copy of the one that saved the state.
    unsafe { state.restore() };
    syscall_dispatch::arm();
    let Some(thread) = thread else { return };
    let old = thread.tid.replace(syscall::gettid());
    if thread.libc_tid.get() == 0 {
        thread.libc_tid.set(old);
    }
    let _ = thread.replay.slot().tid.compare_exchange(old, thread.tid.get(), Relaxed, Relaxed);
    if driven::is_driven() && thread.serial.progress.get().is_some() {
        queue::member(thread.serial.recording.member.get()).tid.store(thread.tid.get(), Relaxed);
    }
    replaying::publish_holder(thread);
}
