//! Futexes with priority inheritance. As in the kernel, an owner that unlocks one or ends hands it to a waiter.
//!
//! The waiters of this process are known, and the first of them gets it. For a waiter in another process the futex is left
//! without an owner, but with `FUTEX_WAITERS`, and a thread that has not waited yet leaves it alone.

use super::{ANY, plain, wake_unrecorded};
use crate::syscall_level::memory::{Outcome, load, store};
use crate::syscall_level::task::Task;
use crate::syscall_level::{follows_kernel_rules, recorded};
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use relive_dbi::RESTART;
use relive_sys::linux::constants::futex::{
    CLOCK_REALTIME, OWNER_DIED, PRIVATE_FLAG, TID_MASK, WAIT, WAIT_BITSET, WAITERS, WAKE,
};
use relive_sys::linux::constants::neg_errno::{EAGAIN, EDEADLK, EINTR, EPERM, ESRCH, ETIMEDOUT};
use relive_sys::linux::procfs;
use relive_sys::linux::syscall::number::KILL;

const ALL: usize = i32::MAX as usize;
/// After this time a waiter checks whether a thread of another process, which owns the futex or is about to, has ended.
static FOREIGN_POLL: [u64; 2] = [0, 100_000_000];

/// The futex that a task waits for, and its place in the queue.
#[derive(Clone, Copy)]
pub(in crate::syscall_level) struct Waiting {
    address: usize,
    arrival: u64,
}

/// The number of attempts to take such a futex.
static ARRIVALS: AtomicU64 = AtomicU64::new(0);

/// Takes the futex. `deadline` is the address of one or 0, or `None` if the thread only tries.
pub(super) fn lock(task: &Task, address: usize, flags: usize, deadline: Option<usize>) -> Outcome {
    task.waiting.set(Some(Waiting { address, arrival: ARRIVALS.fetch_add(1, Relaxed) }));
    let result = acquire(task, address, flags, deadline);
    task.waiting.set(None);
    result
}

fn acquire(task: &Task, address: usize, flags: usize, deadline: Option<usize>) -> Outcome {
    let tid = task.state.tid.get();
    let is_shared = flags & PRIVATE_FLAG == 0 && follows_kernel_rules();
    let mut has_waited = false;
    loop {
        let word: u32 = load(address)?;
        let owner = word & TID_MASK;
        let is_local = Task::live().any(|other| other.state.tid.get() == owner);
        let is_promised = is_shared && word == WAITERS && !has_waited;
        if owner == 0 && !is_promised {
            // Others may wait too, so its own unlock must come here.
            return store(address, &(word | tid | if has_waited { WAITERS } else { 0 }));
        } else if owner == tid {
            return Err(EDEADLK);
        } else if !is_local && flags & PRIVATE_FLAG != 0 {
            return Err(ESRCH);
        } else if !is_local && is_shared && owner != 0 && has_ended(owner) {
            return if has_waited { store(address, &(tid | WAITERS | OWNER_DIED)) } else { Err(ESRCH) };
        }
        let deadline = deadline.ok_or(EAGAIN)?;
        let expected = word | WAITERS;
        store(address, &expected)?;
        let polls = is_promised || is_shared && !is_local && deadline == 0;
        let woken = if polls {
            plain([address, WAIT | flags & !CLOCK_REALTIME, expected as usize, FOREIGN_POLL.as_ptr().addr(), 0, 0])
        } else {
            plain([address, WAIT_BITSET | flags, expected as usize, deadline, 0, ANY])
        };
        has_waited = true;
        match woken {
            // It has been handed over, if only after the timeout or the signal.
            _ if task.waiting.get().is_none() => return Ok(0),
            Ok(_) | Err(EAGAIN) => {}
            Err(ETIMEDOUT) if polls => {}
            Err(EINTR) => return Err(RESTART),
            Err(error) => return Err(error),
        }
    }
}

/// Whether a thread of another process is known to have ended.
fn has_ended(tid: u32) -> bool {
    let look =
        || if procfs::is_nested() { !relive_sys::linux::syscall::process_exists(tid) } else { procfs::has_ended(tid) };
    recorded(KILL, || if look() { ESRCH } else { 0 }) != 0
}

pub(super) fn unlock(task: &Task, address: usize, flags: usize) -> Outcome {
    let wake = |count| plain([address, WAKE | flags, count, 0, 0, 0]);
    if load::<u32>(address)? & TID_MASK != task.state.tid.get() {
        return Err(EPERM);
    }
    if follows_kernel_rules() && hand_over(address, 0) {
        wake(ALL)?;
    } else if follows_kernel_rules() && flags & PRIVATE_FLAG == 0 {
        store(address, &WAITERS)?;
        if wake(1)? == 0 {
            store(address, &0u32)?;
        }
    } else {
        store(address, &0u32)?;
        wake(1)?;
    }
    Ok(0)
}

/// Makes the first waiter of this process the owner, with the further bits `marks`. Returns whether there is one.
fn hand_over(address: usize, marks: u32) -> bool {
    let waiters = Task::live().filter_map(|task| Some((task, task.waiting.get()?)));
    let first = waiters.filter(|(_, waiting)| waiting.address == address).min_by_key(|(_, waiting)| waiting.arrival);
    let Some((task, _)) = first else { return false };
    let is_stored = store(address, &(task.state.tid.get() | WAITERS | marks)).is_ok();
    if is_stored {
        task.waiting.set(None);
    }
    is_stored
}

/// Hands over the futexes that an ending thread owns, and for which others wait.
pub(in crate::syscall_level) fn abandon(task: &Task) {
    task.waiting.set(None);
    if !follows_kernel_rules() || ARRIVALS.load(Relaxed) == 0 {
        return;
    }
    for Waiting { address, .. } in Task::live().filter_map(|other| other.waiting.get()) {
        let is_own = load::<u32>(address).is_ok_and(|word| word & TID_MASK == task.state.tid.get());
        if is_own && hand_over(address, OWNER_DIED) {
            wake_unrecorded(address, ALL);
        }
    }
}
