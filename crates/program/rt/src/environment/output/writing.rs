//! Serialises writes to the session's output during recording.
//!
//! When processes write concurrently, the calls may return, and get their sequence numbers (`order`), in another order
//! than the kernel took their bytes. So each write is made and numbered under a lock.
//!
//! The wait for that lock is bounded, because its holder may be blocked, for example by a reader that is slow or never
//! reads. The waiting threads then write without the lock, and the order in which the calls return counts.

use super::fd_table;
use crate::environment::signals::fatal::writes;
use crate::state::control;
use crate::state::thread::{self, Thread};
use crate::stream::writer;
use core::sync::atomic::{AtomicU32, Ordering};
use relive_sys::linux::procfs;
use relive_sys::linux::syscall::{self, is_blocking, is_writable};
use relive_trace::control::timeout::Timeout;

const UNLOCKED: u32 = 0;

/// A guard that lives from before a write until the write has its sequence number.
#[derive(Debug)]
pub(crate) struct Writing {
    /// The session's lock for this output and the holder's thread id, if the thread acquired the lock.
    lock: Option<(&'static AtomicU32, u32)>,
}

impl Drop for Writing {
    fn drop(&mut self) {
        if let Some((word, tid)) = self.lock {
            // A thread in another PID namespace may have concluded that the holder is dead, and taken the lock.
            let _ = word.compare_exchange(tid, UNLOCKED, Ordering::Release, Ordering::Relaxed);
        }
        writes::end(thread::current());
    }
}

/// Called before a system call. For a write to the session's output, waits for other threads' writes and returns a
/// guard.
#[inline]
pub(crate) fn begin(thread: &Thread, number: usize, arguments: &[usize; 6]) -> Option<Writing> {
    if !super::writes(number) {
        return None;
    }
    let shown = fd_table::echo_target(arguments[0]).filter(|_| writer::is_recorded(thread))?;
    let lock = take(arguments[0] as u32, shown, thread.tid.get());
    writes::begin(thread);
    super::anticipated::record(thread, number, arguments, shown);
    Some(Writing { lock })
}

fn take(fd: u32, shown: u32, tid: u32) -> Option<(&'static AtomicU32, u32)> {
    const YIELDS: u32 = 100;
    let tid = procfs::outer_tid(tid);
    let control = control::control_block();
    let outputs = &control.outputs;
    let is_one =
        (0..2).all(|word| outputs[0][word].load(Ordering::Relaxed) == outputs[1][word].load(Ordering::Relaxed));
    let word = &control.writing[if is_one { 0 } else { shown as usize - 1 }];
    let (mut expected, mut polls, mut holder_wait) = (UNLOCKED, 0, HolderWait::default());
    while let Err(holder) = word.compare_exchange(expected, tid, Ordering::Acquire, Ordering::Relaxed) {
        if holder == tid {
            // This thread was cancelled during a write, or a signal handler has interrupted one.
            return None;
        }
        polls += 1;
        crate::scheduler::direct::let_others_run(0);
        if polls <= YIELDS || holder == UNLOCKED {
            expected = UNLOCKED;
            syscall::sched_yield();
            continue;
        }
        expected = if procfs::has_ended(holder) { holder } else { UNLOCKED };
        if expected == UNLOCKED && holder_wait.should_give_up(holder, fd) {
            return None;
        }
    }
    Some((word, tid))
}

/// Counts the polls in which the same thread held the lock although the output had room.
#[derive(Debug, Default)]
struct HolderWait {
    holder: u32,
    polls: u32,
    blocked_polls: u32,
}

impl HolderWait {
    /// Whether to stop waiting for `holder`, which is writing to `fd`. If not, sleeps briefly first.
    fn should_give_up(&mut self, holder: u32, fd: u32) -> bool {
        /// The pause between two polls. If either limit on them is reached, the write is made without the lock, and a
        /// replay may echo the two writes in another order. The expiry is counted.
        const POLL_MS: u32 = 1;
        /// The wait for room in a full output. Then a blocking descriptor waits again. A non-blocking one is written
        /// without the lock, which is counted.
        const WRITABLE_WAIT_MS: u32 = 20;
        /// The limit on polls that find the holder blocked on something other than a full output.
        const BLOCKED_POLLS_MAX: u32 = 20;
        /// The limit on all polls, for a holder that only needs CPU time.
        const POLLS_MAX: u32 = 2000;
        match is_writable(fd, WRITABLE_WAIT_MS) {
            Ok(true) => {}
            // The output is full. A blocking write would have to wait anyway; a non-blocking one must not.
            Ok(false) if is_blocking(fd) => return false,
            Ok(false) => {
                control::expired(Timeout::OutputLock);
                return true;
            }
            // A signal arrived, which may interrupt this write too.
            Err(_) => return true,
        }
        if self.holder != holder {
            *self = Self { holder, ..Self::default() };
        }
        self.polls += 1;
        self.blocked_polls += u32::from(procfs::waits(holder));
        syscall::futex_wait(&AtomicU32::new(0), 0, Some(POLL_MS));
        let has_expired = self.blocked_polls > BLOCKED_POLLS_MAX || self.polls > POLLS_MAX;
        if has_expired {
            control::expired(Timeout::OutputLock);
        }
        has_expired
    }
}
