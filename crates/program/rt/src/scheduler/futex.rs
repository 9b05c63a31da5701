//! Emulates futexes in a recording.
//!
//! The scheduler then knows which threads can run: a woken thread is runnable at once, a switch takes one sleep and one
//! wake-up, and a deadlock shows when the last thread waits. Futexes in shared memory stay with the kernel, because a
//! process outside the recording may wake them.

use super::inputs::{Limit, read_pair};
use super::queue::{self, Locked, Queue, State};
use super::script::{self, Ending};
use super::{perturbation, position, recording, stalls};
use crate::state::thread::Thread;
use crate::state::{checked_memory, control, shared_mappings};
use core::sync::atomic::Ordering::Relaxed;
use relive_dbi::SyscallAction;
use relive_sys::linux::clock::Deadline;
use relive_sys::linux::constants::SA_RESTART;
use relive_sys::linux::constants::futex::{
    BITSET_MATCH_ANY, CLOCK_REALTIME, CMP_REQUEUE, LOCK_PI, LOCK_PI2, OWNER_DIED, PRIVATE_FLAG, REQUEUE, TID_MASK,
    WAIT, WAIT_BITSET, WAIT_REQUEUE_PI, WAITERS, WAKE, WAKE_BITSET, WAKE_OP,
};
use relive_sys::linux::constants::neg_errno::{EAGAIN, EINTR, ETIMEDOUT};
use relive_sys::linux::syscall::number::{FUTEX, FUTEX_REQUEUE, FUTEX_WAKE};
use relive_sys::linux::{action, syscall, thread_copy};
use relive_trace::control::flag;
use relive_trace::control::scheduler::Member;
use relive_trace::schedule::{Entry, Wake};
use relive_trace::script::source;

/// In a trial, a wait that another thread is to end lasts this much longer than its limit. Then it expires silently.
const WAKER_PATIENCE_NS: u64 = 200_000_000;
const COMMAND: usize = 0x7F;
/// The commands with priority inheritance that may block.
const PI_WAITS: [usize; 3] = [LOCK_PI, WAIT_REQUEUE_PI, LOCK_PI2];

/// A valid `FUTEX_WAIT` or `FUTEX_WAIT_BITSET`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    address: usize,
    expected: u32,
    bitset: u32,
    pub(super) deadline: Option<Deadline>,
    /// In a trial, what counts in place of that.
    limit: Option<Limit>,
}

impl Wait {
    /// The wait that a `futex` call with these arguments makes. `None` for other commands and for invalid arguments.
    pub(super) fn of(&[address, operation, expected, timeout, _, bitset]: &[usize; 6]) -> Option<Self> {
        let bitset = match operation & COMMAND {
            WAIT if operation & CLOCK_REALTIME == 0 => BITSET_MATCH_ANY,
            WAIT_BITSET => bitset as u32,
            _ => return None,
        };
        let mut deadline = None;
        let mut limit = None;
        if timeout != 0 {
            let (is_absolute, is_realtime) = (operation & COMMAND == WAIT_BITSET, operation & CLOCK_REALTIME != 0);
            let [seconds, fraction] = read_pair(timeout)?.map(u128::from);
            let time = (fraction << 64 | seconds).to_le_bytes();
            deadline = Some(Deadline::of_timespec(time, is_absolute, is_realtime)?);
            let clock = if is_realtime { source::REALTIME } else { source::MONOTONIC };
            limit = Limit::of_real_timespec(timeout, is_absolute.then_some(clock));
        }
        (bitset != 0 && address.is_multiple_of(4)).then_some(Self {
            address,
            expected: expected as u32,
            bitset,
            deadline,
            limit,
        })
    }

    /// Whether the call, if the runtime makes it, is a sleep in a polling loop.
    pub(super) fn is_poll(self) -> bool {
        self.deadline.is_some() && self.blocks()
    }

    /// Whether the futex has the expected value, so that the call would block.
    pub(super) fn blocks(&self) -> bool {
        value_at(self.address) == Some(self.expected)
    }
}

fn value_at(address: usize) -> Option<u32> {
    let mut value = [0; 4];
    checked_memory::read(address, &mut value).then(|| u32::from_ne_bytes(value))
}

/// Whether the futex is in the control block. A thread keeps its run while it waits there for the launcher.
pub(super) fn is_of_session(address: usize) -> bool {
    let control = control::control_block();
    address.wrapping_sub(core::ptr::from_ref(control).addr()) < control.total_bytes as usize
}

/// Whether a `futex` call concerns only the threads of this process.
pub(super) fn is_private(&[_, operation, ..]: &[usize; 6]) -> bool {
    operation & PRIVATE_FLAG != 0
}

/// Whether the kernel must make a `futex` call that may block.
pub(super) fn blocks_in_kernel(&[address, operation, ..]: &[usize; 6]) -> bool {
    let is_shared = || {
        operation & PRIVATE_FLAG == 0
            && shared_mappings::has_shared_memory()
            && shared_mappings::is_process_shared(address)
    };
    PI_WAITS.contains(&(operation & COMMAND)) || matches!(operation & COMMAND, WAIT | WAIT_BITSET) && is_shared()
}

/// What a call returns to the program after a wait that ended with `wake`.
pub(super) fn action_after(wake: Wake) -> SyscallAction {
    match wake {
        Wake::Woken => SyscallAction::Return(0),
        Wake::TimedOut => SyscallAction::Return(ETIMEDOUT as i64),
        Wake::Interrupted => SyscallAction::Return(EINTR as i64),
        Wake::Restarted => SyscallAction::Resume,
    }
}

/// Makes the thread wait on a futex while other threads run.
pub(super) fn wait(thread: &Thread, wait: &Wait) -> SyscallAction {
    // SAFETY: this runs natively in a translated thread.
    let signal = || unsafe { relive_dbi::deferred_signal() };
    if signal().is_some() {
        return SyscallAction::Resume;
    }
    // The kernel returns at once, with the right error.
    if !wait.blocks() {
        return SyscallAction::Execute;
    }
    let own = queue::member(thread.serial.recording.member.get());
    let is_spurious = perturbation::wakes_spuriously();
    let ending = match wait.limit {
        Some(limit) if !is_spurious => script::begin_wait(thread, limit.length_ns),
        _ => Ending::Unknown,
    };
    let extra_ns = if ending == Ending::IsWoken { WAKER_PATIENCE_NS } else { 0 };
    let deadline = wait.limit.map(|limit| limit.deadline(extra_ns)).or(wait.deadline);
    let state = if is_spurious || ending == Ending::Expires {
        State::Runnable
    } else if wait.deadline.is_some() {
        State::WaitingTimed
    } else {
        State::Waiting
    };
    stalls::waiters::waits(thread, wait.address);
    let logged = stalls::calls::begin_futex_wait(thread, deadline);
    recording::suspend(thread, Entry::Wait(position(thread)), state, |queue| {
        own.address.store(wait.address as u64, Relaxed);
        own.expected.store(wait.expected, Relaxed);
        own.bitset.store(wait.bitset, Relaxed);
        // A thread in the MPI library needs no run, and may have woken the futex since the check above.
        if control::has_flag(flag::MPI) && !wait.blocks() {
            queue.set_state(own, State::Runnable);
        }
    });
    let restarts = || signal().and_then(action::get).is_some_and(|[_, flags, ..]| flags & SA_RESTART != 0);
    let wake = match recording::await_run(thread, deadline) {
        _ if ending == Ending::Expires => Wake::TimedOut,
        // As in the kernel, a handler always ends a wait that has a timeout.
        Wake::Interrupted if wait.deadline.is_none() && restarts() => Wake::Restarted,
        wake => wake,
    };
    if let (Wake::TimedOut, Some(limit)) = (wake, wait.limit) {
        limit.expire();
    }
    stalls::calls::after_futex_wait(thread, logged);
    recording::resume(thread, wake);
    action_after(wake)
}

/// Wakes the threads that the kernel would wake when thread `tid` exits: those that join it, and those that wait for a
/// robust mutex that it holds. Such a futex may have had another owner when the wait began, so its present value counts: it
/// has the thread's id, or is marked already. In a replay it may have the recorded id, so there all waiting threads are woken.
pub(super) fn wake_at_exit(queue: &mut Locked, tid: u32) {
    let exit_word = thread_copy::tid_address().map(|address| address as u64);
    let is_abandoned = |word: u32| word & TID_MASK == tid || word & (OWNER_DIED | TID_MASK) == OWNER_DIED;
    let waits_for_its_mutex = |member: &Member| {
        member.expected.load(Relaxed) & WAITERS != 0
            && value_at(member.address.load(Relaxed) as usize).is_some_and(is_abandoned)
    };
    let is_meant = |member: &Member| {
        super::is_driven() || Some(member.address.load(Relaxed)) == exit_word || waits_for_its_mutex(member)
    };
    queue.wake(usize::MAX, |member| member.address.load(Relaxed) != 0 && is_meant(member));
}

/// The arguments of `futex` that do the same as a valid `futex_requeue`.
fn as_older_requeue(&[pair, flags, woken, moved, ..]: &[usize; 6]) -> Option<[usize; 6]> {
    const FOUR_BYTES: usize = 2;
    let mut words = [[0; 8]; 6];
    checked_memory::read(pair, words.as_flattened_mut()).then_some(())?;
    let [expected, from, kind, _, to, _] = words.map(usize::from_le_bytes);
    (flags as u32 == 0 && kind & !PRIVATE_FLAG == FOUR_BYTES).then_some([
        from,
        CMP_REQUEUE | kind & PRIVATE_FLAG,
        woken,
        moved,
        to,
        expected,
    ])
}

/// Emulates a call that wakes threads. Returns `None` for any other call. `tid` is the caller, which need not be under
/// the scheduler.
pub(super) fn wake(tid: u32, number: usize, arguments: &[usize; 6]) -> Option<isize> {
    if number == FUTEX_REQUEUE {
        return wake(tid, FUTEX, &as_older_requeue(arguments)?);
    }
    let [address, operation, count, count_or_timeout, other, third] = *arguments;
    let at_least_one = (count as i32).max(1) as usize;
    let (count, bitset) = match (number, operation & COMMAND) {
        (FUTEX_WAKE, _) => (count as u32 as usize, operation as u32),
        (_, WAKE | WAKE_OP) => (at_least_one, BITSET_MATCH_ANY),
        (_, WAKE_BITSET) => (at_least_one, third as u32),
        (_, CMP_REQUEUE) if value_at(address) != Some(third as u32) => return Some(EAGAIN),
        (_, REQUEUE | CMP_REQUEUE) => (count as u32 as usize, BITSET_MATCH_ANY),
        _ => return None,
    };
    let is_wake_op = number == FUTEX && operation & COMMAND == WAKE_OP;
    let mut queue = Queue::lock(tid);
    let at = |address: usize| {
        move |member: &Member| {
            member.address.load(Relaxed) == address as u64 && member.bitset.load(Relaxed) & bitset != 0
        }
    };
    let mut woken = queue.wake(count, at(address));
    let is_requeue = number == FUTEX && matches!(operation & COMMAND, REQUEUE | CMP_REQUEUE);
    let count = count + if is_requeue { count_or_timeout as u32 as usize } else { 0 };
    if is_requeue {
        let waiters = queue
            .of_process()
            .map(|(_, member)| member)
            .filter(|member| State::of(member).waits() && at(address)(member));
        for moved in waiters.take(count_or_timeout as u32 as usize) {
            moved.address.store(other as u64, Relaxed);
            woken += 1;
        }
    }
    if is_wake_op {
        // Only the kernel evaluates the condition, and a waiter must expect spurious wake-ups.
        queue.wake(usize::MAX, at(other));
    }
    queue.pass_on_if_idle();
    drop(queue);
    // Threads may also wait in the kernel: in `futex_waitv`, in a `vfork` child, or in another process.
    let [a0, a1, a2, a3, a4, a5] = *arguments;
    let has_rest = woken < count || is_wake_op;
    // SAFETY: the program's own call.
    let rest = if has_rest { unsafe { syscall::syscall6(number, a0, a1, a2, a3, a4, a5) } } else { 0 };
    Some(if rest < 0 { rest } else { (woken + rest as usize).min(count) as isize })
}
