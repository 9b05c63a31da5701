//! Orders System V semaphores and message queues, and POSIX message queues. Their calls are emulated, and are also
//! events on the semaphore set or queue.
//!
//! Processes use these to guard shared segments. An emulated call does not block in replay, so without events one
//! process would see another's writes too early or too late. One operation may both release and acquire, so each call
//! has an event before and after it. The second event of a call that was unblocked follows the first event of the call
//! that unblocked it.

use super::ordered_lock;
use crate::gate::kernel_clock;
use crate::scheduler::restoring;
use crate::state::object_clock::{self, ObjectClock, SyncDirection};
use core::sync::atomic::{AtomicU64, Ordering};
use relive_sys::linux::constants::IPC_STAT;
use relive_sys::linux::syscall::number::{SEMCTL, SEMOP, SEMTIMEDOP};
use relive_sys::linux::syscall::syscall6;
use relive_syscall_table::{Call, Order};

const GETALL: usize = 13;

/// The kinds of IPC object. Each kind has its own id space.
#[derive(Clone, Copy, Debug)]
pub(crate) enum IpcKind {
    Set = 1,
    Queue,
    Segment,
    /// All POSIX message queues together, because their descriptors differ between processes.
    PosixQueue,
}

/// The session-wide clock of an IPC object.
pub(crate) fn cell(kind: IpcKind, id: usize) -> &'static ObjectClock {
    // This prefix is almost surely above the keys that are hashed from addresses in mapped files.
    const SYSTEM_V: u64 = 0x5956_0000_0000_0000;
    object_clock::process_shared_clock(SYSTEM_V | (kind as u64) << 34 | (id as u32 as u64) << 1)
}

/// The kind of IPC object that a system call operates on, if this module orders the call.
pub(crate) const fn kind_of(row: &Call) -> Option<IpcKind> {
    match row.order {
        Some(Order::SemaphoreSet) => Some(IpcKind::Set),
        Some(Order::MessageQueue) => Some(IpcKind::Queue),
        Some(Order::PosixQueue) => Some(IpcKind::PosixQueue),
        _ => None,
    }
}

/// Runs `call`, between a release and an acquire event if it operates on an IPC object.
pub(crate) fn in_order(row: &Call, number: usize, arguments: &[usize; 6], call: impl FnOnce() -> isize) -> isize {
    let Some(kind) = kind_of(row) else { return call() };
    let id = if matches!(kind, IpcKind::PosixQueue) { 0 } else { arguments[0] };
    let cell = cell(kind, id);
    if !restoring::is_on() {
        ordered_lock::event(cell, SyncDirection::Release, 0);
    }
    let result = call();
    // The call may have been unblocked by the exit of a process (`SEM_UNDO`).
    kernel_clock::may_have_waited();
    ordered_lock::event(cell, SyncDirection::Acquire, 0);
    if result == 0 && takes_with_undo(number, arguments) {
        remember(arguments[0]);
    }
    result
}

/// An acquire event for a notification that a POSIX queue has a message. Orders the calling thread after the sender.
pub fn acquire_posix_queues() {
    ordered_lock::event(cell(IpcKind::PosixQueue, 0), SyncDirection::Acquire, 0);
}

/// The semaphore sets, as id plus one, on which this process has used `SEM_UNDO`; 0 for a free entry.
static UNDO_SETS: [AtomicU64; UNDO_SETS_MAX] = [const { AtomicU64::new(0) }; UNDO_SETS_MAX];
const UNDO_SETS_MAX: usize = 64;

/// Whether a successful call had an operation with `SEM_UNDO`.
fn takes_with_undo(number: usize, arguments: &[usize; 6]) -> bool {
    const SEM_UNDO: u16 = 0x1000;
    /// The size of `struct sembuf`, and the offset of `sem_flg`.
    const OPERATION: usize = 6;
    const FLAGS: usize = 4;
    let [_, operations, count, ..] = *arguments;
    let flags = |index: usize| (operations + index * OPERATION + FLAGS) as *const u16;
    // SAFETY: the kernel has read `count` operations from this address.
    matches!(number, SEMOP | SEMTIMEDOP) && (0..count).any(|index| unsafe { flags(index).read() } & SEM_UNDO != 0)
}

/// The ids of those sets.
pub(crate) fn undo_sets() -> impl Iterator<Item = u32> {
    UNDO_SETS.iter().filter_map(|slot| slot.load(Ordering::Acquire).checked_sub(1)).map(|id| id as u32)
}

/// Adds one.
pub(crate) fn remember(id: usize) {
    let entry = u64::from(id as u32) + 1;
    for slot in &UNDO_SETS {
        let found = slot.compare_exchange(0, entry, Ordering::AcqRel, Ordering::Acquire);
        if found.is_ok() || found == Err(entry) {
            return;
        }
    }
}

/// Called before the process exits. Takes a release event on each set where `SEM_UNDO` may unblock other processes.
pub(crate) fn end() {
    for slot in &UNDO_SETS {
        match slot.swap(0, Ordering::AcqRel) {
            0 => return,
            entry => ordered_lock::event(cell(IpcKind::Set, entry as usize - 1), SyncDirection::Release, 0),
        }
    }
}

/// Clears the list in a fork child, which does not inherit undo adjustments.
pub(crate) fn reset_after_fork() {
    for slot in &UNDO_SETS {
        slot.store(0, Ordering::Relaxed);
    }
}

/// Whether a call is `semctl(GETALL)`, whose output size is not in its arguments.
pub(crate) fn is_getall(number: usize, arguments: &[usize; 6]) -> bool {
    number == SEMCTL && arguments[2] as u32 as usize == GETALL
}

/// The number of semaphores in a set; 0 if the set does not exist.
pub(crate) fn set_size(id: usize) -> usize {
    /// The word index of `sem_nsems` in the kernel's `struct semid64_ds`.
    const COUNT: usize = 10;
    let mut status = [0usize; 13];
    // SAFETY: the buffer holds the 104 bytes of a `struct semid64_ds`.
    let result = unsafe { syscall6(SEMCTL, id, 0, IPC_STAT, status.as_mut_ptr().addr(), 0, 0) };
    if result < 0 { 0 } else { status[COUNT] }
}
