//! Gives libc a thread id that is the same in every pass.
//!
//! libc stores the id in the program's memory, as the owner of a mutex for instance. The kernel's id changes whenever
//! the server goes back, so libc gets a number that no real thread has.

use crate::state::checked_memory;
use crate::state::thread::Thread;
use core::sync::atomic::AtomicU32;
use core::sync::atomic::Ordering::{Acquire, Release};
use relive_sys::linux::constants::futex::{OWNER_DIED, WAITERS, WAKE};
use relive_sys::linux::{clock, syscall, thread_copy};
use relive_trace::control::debugger::FIRST_FIXED_TID;

/// A new thread may need a lock that its creator holds before it gets to rest. So after this time the server silently
/// goes on, while that thread may still change memory.
const START_TIMEOUT_NS: u64 = 1_000_000_000;

/// The id for the thread that is being created, until that thread waits for its first run.
static STARTING: AtomicU32 = AtomicU32::new(0);

/// Chooses the id of `thread`.
pub(super) fn choose(thread: &Thread) {
    if thread_copy::tid_address().is_some() {
        thread.libc_tid.set(FIRST_FIXED_TID + thread.index.get());
        STARTING.store(thread.libc_tid.get(), Release);
    }
}

/// Called when the thread of the last [`choose`] rests, or does not start after all.
pub(in crate::scheduler) fn finish_start() {
    if STARTING.swap(0, Release) != 0 {
        syscall::futex_wake(&STARTING, 1);
    }
}

/// Called in the thread of the last [`choose`].
pub(in crate::scheduler) fn install() {
    let id = STARTING.load(Acquire);
    let has_kernel_id = |&address: &usize| word_at(address).map(u32::from_ne_bytes) == Some(syscall::gettid());
    if let Some(address) = (id != 0).then(thread_copy::tid_address).flatten().filter(has_kernel_id) {
        checked_memory::write(address, &id.to_ne_bytes());
    }
}

/// Called whenever a thread is about to sleep until its next run. A thread without a state never had a run.
pub(super) fn rests(thread: Option<&Thread>) {
    if thread.is_none_or(|thread| STARTING.load(Acquire) == thread.libc_tid.get()) {
        finish_start();
    }
}

/// Waits until the newest thread rests. Up to there it runs beside its creator, and changes memory.
pub(super) fn await_rest() {
    while let id @ 1.. = STARTING.load(Acquire) {
        if clock::futex_wait(&STARTING, id, Some(START_TIMEOUT_NS)) {
            finish_start();
        }
    }
}

fn word_at<const BYTES: usize>(address: usize) -> Option<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    checked_memory::read(address, &mut bytes).then_some(bytes)
}

/// Marks the robust mutexes that the exiting thread holds, and wakes their waiters. The kernel does that only if libc
/// has the kernel's id of the thread.
pub(in crate::scheduler) fn abandon_robust_mutexes(thread: &Thread) {
    /// The kernel's limit for a list that the program has corrupted.
    const ENTRIES_MAX: usize = 2048;
    if [0, thread.tid.get()].contains(&thread.libc_tid.get()) {
        return;
    }
    let head = thread_copy::robust_list();
    // The lowest bit of a link marks priority inheritance.
    let next = |&entry: &usize| word_at(entry).map(|link| usize::from_ne_bytes(link) & !1).filter(|&it| it != head);
    let Some(offset) = word_at(head + size_of::<usize>()).map(usize::from_ne_bytes) else { return };
    for futex in core::iter::successors(next(&head), next).take(ENTRIES_MAX).map(|entry| entry.wrapping_add(offset)) {
        let owned = |&word: &u32| word & !(WAITERS | OWNER_DIED) == thread.libc_tid.get();
        if let Some(word) = word_at(futex).map(u32::from_ne_bytes).filter(owned) {
            checked_memory::write(futex, &(word & WAITERS | OWNER_DIED).to_ne_bytes());
            // Another process may have begun to wait since the read, so the bit `WAITERS` proves nothing.
            // SAFETY: the call only uses the address as a key.
            unsafe { syscall::syscall6(syscall::number::FUTEX, futex, WAKE, i32::MAX as usize, 0, 0, 0) };
        }
    }
}
