//! A process's children in replay: the map from recorded to live pids, and how the children end.
//!
//! Replay never sends a fatal signal to another process at the point of the `kill`. It would arrive at an arbitrary
//! moment, whereas in the recording it arrived after everything that the process had done. Whatever sent the signal,
//! the parent learns of the death when it waits. So the parent kills the child then, once the child has replayed all
//! its records. Under race analysis the parent first sends `SIGSYS`, which the program cannot intercept, so that the
//! child reports its last accesses.

use crate::gate::divergence::{self, DivergenceInfo};
use crate::gate::operation::are_accesses_wanted;
use crate::gate::replay;
use crate::scheduler;
use crate::state::control;
use core::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use relive_sys::linux::constants::{self, CLD_EXITED, P_PID, SIGSYS, WEXITED, WNOHANG, WNOWAIT, neg_errno};
use relive_sys::linux::procfs;
use relive_sys::linux::syscall::number::{KILL, WAIT4, WAITID};
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::control::timeout::Timeout;
use relive_trace::control::{cause, turn};
use relive_trace::layout::fatal::{FatalSignal, is_crash_signal};
use relive_trace::layout::{self, NONE};
use relive_trace::plan::role;

/// The time between two polls of a child.
const PAUSE_MS: u32 = 1;
const CLD_STOPPED: u32 = 5;
const CLD_CONTINUED: u32 = 6;
const SIGKILL: usize = constants::SIGKILL as usize;
/// The most children at one time whose pids replay can translate.
const CHILDREN_MAX: usize = 1024;

/// Each child's recorded pid (upper half) and live pid (lower half); 0 for a free entry.
static PIDS: [AtomicU64; CHILDREN_MAX] = [const { AtomicU64::new(0) }; CHILDREN_MAX];

/// The first thread of each child in [`PIDS`], or [`NONE`]. A child in a new PID namespace has recorded another pid than
/// its parent has for it.
static FIRST_THREADS: [AtomicU32; CHILDREN_MAX] = [const { AtomicU32::new(0) }; CHILDREN_MAX];

/// Adds a new child to the map.
pub(super) fn remember(recorded: u32, live_pid: u32, first_thread: u32) {
    let entry = u64::from(recorded) << 32 | u64::from(live_pid);
    for (slot, first) in PIDS.iter().zip(&FIRST_THREADS) {
        if slot.compare_exchange(0, entry, Ordering::AcqRel, Ordering::Relaxed).is_ok() {
            return first.store(first_thread, Ordering::Release);
        }
    }
}

/// Clears the map in a fork child, which has no children.
pub(super) fn forget_all() {
    for slot in &PIDS {
        slot.store(0, Ordering::Relaxed);
    }
}

/// The live pid for a recorded pid, if that is this process or one of its children.
pub(super) fn live_pid(recorded: u32) -> Option<u32> {
    if recorded == crate::environment::dispatch::program_pid() {
        return Some(control::pid());
    }
    let entries = PIDS.iter().map(|slot| slot.load(Ordering::Acquire));
    entries.filter(|&entry| entry != 0).find(|entry| (entry >> 32) as u32 == recorded).map(|entry| entry as u32)
}

fn forget(recorded: u32) {
    for (slot, first) in PIDS.iter().zip(&FIRST_THREADS) {
        let entry = slot.load(Ordering::Acquire);
        if entry != 0 && (entry >> 32) as u32 == recorded {
            first.store(0, Ordering::Relaxed);
            let _ = slot.compare_exchange(entry, 0, Ordering::AcqRel, Ordering::Relaxed);
        }
    }
}

/// The state change that a wait reported for a child.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    /// The child exited normally.
    Exited,
    /// A signal killed the child.
    Killed,
    /// The child stopped or continued. No process stops in replay.
    Other,
}

/// Called after a replayed `wait4` or `waitid`. Waits until the corresponding live child has ended too, and reaps it.
///
/// # Safety
/// The call's recorded outputs must have been restored.
pub(crate) unsafe fn waited(number: usize, arguments: &[usize; 6], result: isize) {
    /// The byte offsets of `si_code` and `si_pid`.
    const CODE: usize = 8;
    const PID: usize = 16;
    // SAFETY: the kernel wrote this memory in the recording, and replay has restored it.
    let word = |address: usize| unsafe { (address as *const u32).read_unaligned() };
    match number {
        WAIT4 if result > 0 => {
            let recorded = result as u32;
            let change = match arguments[1] {
                // Without a status pointer, assume that the call waited for the child's end.
                0 if has_exited(recorded) => Change::Exited,
                0 => Change::Killed,
                address => decode_status(word(address)),
            };
            reap(recorded, change, 0);
        }
        WAITID if result == 0 && arguments[2] != 0 => {
            let change = match word(arguments[2] + CODE) {
                CLD_STOPPED | CLD_CONTINUED => Change::Other,
                CLD_EXITED => Change::Exited,
                _ => Change::Killed,
            };
            reap(word(arguments[2] + PID), change, arguments[3] & WNOWAIT);
        }
        _ => {}
    }
}

/// Decodes a wait status.
fn decode_status(status: u32) -> Change {
    match (status, status & 0x7F) {
        (0xFFFF, _) | (_, 0x7F) => Change::Other,
        (_, 0) => Change::Exited,
        _ => Change::Killed,
    }
}

fn reap(recorded: u32, change: Change, keeps: usize) {
    /// How long the child may take to report its races before it is killed. This is longer than the child waits for its
    /// threads. On expiry its unwritten races are lost, and the analysis is incomplete.
    const RACE_REPORT_TIMEOUT_MS: u32 = 10_000;
    let Some(live_pid) = live_pid(recorded).filter(|&pid| pid != control::pid()) else { return };
    if change == Change::Other {
        return;
    }
    if scheduler::is_driven() {
        // The child may need events of this process's other threads, which cannot run while this one is in the kernel.
        replay::await_next();
    }
    replay::set_blocked(true, 0);
    let expected = if change == Change::Killed { expected_crash(recorded) } else { None };
    if change == Change::Killed && expected.is_none() {
        let never = AtomicU32::new(0);
        poll_until(|| has_ended(live_pid) || has_run_all(recorded));
        if are_accesses_wanted() {
            send_kill(live_pid, SIGSYS as usize);
            let mut left = RACE_REPORT_TIMEOUT_MS;
            while left > 0 && !has_ended(live_pid) {
                syscall::futex_wait(&never, 0, Some(PAUSE_MS));
                left -= 1;
            }
            if left == 0 {
                control::expired(Timeout::ChildResults);
            }
        }
        send_kill(live_pid, SIGKILL);
    }
    if control::has_gdb_server() {
        // A process that waits in the kernel cannot take part in a checkpoint.
        poll_until(|| has_ended(live_pid));
    }
    let info = wait_info(live_pid, WEXITED | keeps);
    let found = info.ok().and_then(crash);
    if info.is_ok() && found != expected && (change == Change::Exited || expected.is_some()) {
        report_crash(recorded, found.unwrap_or(0));
    }
    replay::set_blocked(false, 0);
    if keeps == 0 {
        forget(recorded);
    }
}

/// The signal with which a child must crash by itself; `None` if its parent has to end it.
fn expected_crash(recorded: u32) -> Option<u32> {
    // The race detector needs only the recorded events.
    let image = control::plan().process(last_image(recorded).filter(|_| !are_accesses_wanted())?);
    // A vfork child whose program is left out of a replay with `--process` simply exits.
    if image.role == role::ABSENT {
        return None;
    }
    image.fatal_signal().filter(FatalSignal::is_crash).map(|crash| crash.signal).or(image.unlocated_crash())
}

/// The signal that a child crashed with, from the `siginfo_t` of `waitid`. Replay never sends a child one of these
/// signals.
fn crash(info: [u32; 32]) -> Option<u32> {
    let [code, status] = [info[2], info[6]];
    (code != CLD_EXITED && is_crash_signal(status)).then_some(status)
}

/// Reports a child that crashed with another signal than recorded, or without one if `signal` is 0.
#[cold]
fn report_crash(recorded: u32, signal: u32) {
    let plan = control::plan();
    let last = last_image(recorded);
    let of_child = (0..).zip(control::turns()).find(|&(index, _)| Some(plan.thread(index).process) == last);
    if let Some((thread, slot)) = of_child {
        let event = slot.events.load(Ordering::Acquire);
        divergence::diverge(DivergenceInfo {
            cause: cause::KILLED,
            thread,
            event,
            found: signal.into(),
            ..DivergenceInfo::default()
        });
    }
}

/// Sends a fatal signal to a child. The pid is still valid, because only this process can reap the child.
fn send_kill(live_pid: u32, signal: usize) {
    if !has_ended(live_pid) {
        // SAFETY: no pointers.
        unsafe { syscall6(KILL, copy_of(live_pid).unwrap_or(live_pid) as usize, signal, 0, 0, 0, 0) };
    }
}

/// The copy by which the gdb server has replaced a child. That is the server's child, and stays a zombie when it ends.
fn copy_of(live_pid: u32) -> Option<u32> {
    if control::has_gdb_server() { control::control_block().gdb.processes.copy_of(live_pid) } else { None }
}

/// Whether the child has a status to report, or never will.
fn has_ended(live_pid: u32) -> bool {
    match wait_info(live_pid, WEXITED | WNOHANG | WNOWAIT) {
        Ok(info) => info[0] != 0,
        Err(_) => copy_of(live_pid).is_none_or(procfs::has_process_ended),
    }
}

fn poll_until(is_done: impl Fn() -> bool) {
    let never = AtomicU32::new(0);
    while !is_done() {
        scheduler::holding(|| _ = syscall::futex_wait(&never, 0, Some(PAUSE_MS)));
        scheduler::allow_checkpoint();
    }
}

/// The `siginfo_t` that `waitid` returns for a child, or the error.
fn wait_info(live_pid: u32, how: usize) -> Result<[u32; 32], isize> {
    loop {
        let mut info = [0u32; 32];
        // SAFETY: the buffer holds the 128 bytes of a `siginfo_t`.
        let result = unsafe { syscall6(WAITID, P_PID, live_pid as usize, info.as_mut_ptr().addr(), how, 0, 0) };
        match result {
            0 => return Ok(info),
            // Another child's end may interrupt the wait.
            neg_errno::EINTR => {}
            error => return Err(error),
        }
    }
}

/// The last recorded image of a process; `None` if the process was killed before it recorded anything.
fn last_image(recorded: u32) -> Option<u32> {
    let plan = control::plan();
    let slot = PIDS.iter().position(|slot| (slot.load(Ordering::Acquire) >> 32) as u32 == recorded);
    let first_thread = slot.map_or(NONE, |slot| FIRST_THREADS[slot].load(Ordering::Acquire));
    // Thread 0 is no child: the thread that created this one has not stored the index yet.
    if matches!(first_thread, 0 | NONE) {
        return (0..plan.process_count())
            .rev()
            .find(|&index| plan.process(index).pid == recorded && is_descendant(index));
    }
    let mut image = plan.thread(first_thread).process;
    while let Some(next) = successor(image) {
        image = next;
    }
    Some(image)
}

/// The image that created `image`. Its index is smaller.
fn parent_of(image: u32) -> Option<u32> {
    let plan = control::plan();
    let first = plan.process(image).main_thread;
    let creator = if first == NONE { NONE } else { plan.thread(first).parent };
    (creator != NONE).then(|| plan.thread(creator).process).filter(|&parent| parent < image)
}

/// Whether `image` descends from the calling one. A process in another PID namespace may have the id of a child.
fn is_descendant(image: u32) -> bool {
    core::iter::successors(parent_of(image), |&parent| parent_of(parent)).any(|parent| parent == control::process())
}

/// The image that replaced `image` by `execve`. Children that it forked before may have its id too, in a new namespace.
fn successor(image: u32) -> Option<u32> {
    let plan = control::plan();
    let before = plan.process(image);
    if before.end != layout::end::EXECUTED {
        return None;
    }
    let is_next = |&later: &u32| plan.process(later).pid == before.pid && parent_of(later) == Some(image);
    (image + 1..plan.process_count()).rev().find(is_next)
}

/// Whether the child's last image has exited. One that ends in `execve` may have been killed before the next could record.
fn has_exited(recorded: u32) -> bool {
    let image = last_image(recorded).map(|image| control::plan().process(image));
    image.is_some_and(|image| image.end == layout::end::EXITED && image.ends_by_itself())
}

/// The thread whose `execve` leads to `image`, until that has started. An image without records shows no progress itself.
fn thread_before_exec(image: u32) -> Option<u32> {
    let plan = control::plan();
    let first = plan.process(image).main_thread;
    let is_replacement = successor(parent_of(image)?) == Some(image);
    let has_started = control::turns().get(first as usize)?.tid.load(Ordering::Acquire) != 0;
    (is_replacement && !has_started).then(|| plan.thread(first).parent)
}

/// Whether the process with this recorded pid has replayed all its records.
fn has_run_all(recorded: u32) -> bool {
    let Some(image) = last_image(recorded) else { return true };
    let plan = control::plan();
    let replacing_thread = thread_before_exec(image);
    (0..).zip(control::turns()).all(|(index, slot)| {
        let recorded = plan.thread(index);
        let is_done = slot.is_done.load(Ordering::Acquire) != 0
            || matches!(slot.state.load(Ordering::Acquire), turn::PARKED | turn::ENDED);
        if Some(index) == replacing_thread {
            return is_done;
        }
        if recorded.process != image {
            // A child that the process created last of all must have started.
            let is_child = recorded.parent != NONE && plan.thread(recorded.parent).process == image;
            return !is_child || slot.tid.load(Ordering::Acquire) != 0;
        }
        is_done || recorded.events == 0 && recorded.stream_len == 0
    })
}
