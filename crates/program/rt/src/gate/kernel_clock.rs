//! Propagates clocks across wake-ups that go through the kernel: pipes, sockets, the exit of a process.
//!
//! No event orders these wake-ups, and a replay may perform them again. Replay is deadlock-free only if everything that
//! a thread can wait for has a smaller timestamp than the thread's next event. So during a recording, a thread that may
//! wake others publishes its clock, and a thread that may have been woken joins the published clock. The whole session
//! uses one word for this. That adds more ordering than needed, but is cheap next to a system call.

use crate::gate::replay;
use crate::state::control::{self, Mode};
use crate::state::thread;
use crate::stream::chunk;
use core::sync::atomic::{AtomicU64, Ordering};
use relive_sys::linux::procfs;
use relive_trace::control::{IN_USE, PROCESS_SLOTS};

/// Publishes the largest clock of this process's threads. Called before the process exits, which may wake its parent.
pub fn ending() {
    let mut clock = 0;
    thread::each(|thread| {
        clock = clock.max(thread.clock());
        true
    });
    control::control_block().kernel_clock.fetch_max(clock, Ordering::AcqRel);
}

/// The kernel wake-up clock: the largest clock of any process that has exited or thread that may have woken another.
pub fn latest() -> u64 {
    control::control().map_or(0, |session| session.kernel_clock.load(Ordering::Acquire))
}

/// Publishes the calling thread's clock before an operation that may wake a thread blocked in the kernel.
#[inline]
pub fn may_wake() {
    if control::mode() == Mode::Record
        && let Some(thread) = thread::current_if_known()
    {
        let (latest, clock) = (&control::control_block().kernel_clock, thread.clock_base());
        if latest.load(Ordering::Relaxed) < clock {
            latest.fetch_max(clock, Ordering::AcqRel);
        }
    }
}

/// Joins the kernel wake-up clock after an operation in which the calling thread may have waited for another thread.
#[inline]
pub fn may_have_waited() {
    let Some(thread) = thread::current_if_known() else { return };
    match control::mode() {
        Mode::Off => {}
        Mode::Record => thread.join_clock(control::control_block().kernel_clock.load(Ordering::Acquire)),
        Mode::Replay => replay::joined(),
    }
}

/// Caches the final clocks of images killed by a signal. For each process slot: the image's index plus one, and its
/// clock. Without it, a shell that has started two hundred programs would reread their data files at each child's exit.
static ENDED: [[AtomicU64; 2]; PROCESS_SLOTS] = [const { [const { AtomicU64::new(0) }; 2] }; PROCESS_SLOTS];

/// The final clock of an image that no longer exists, from the cache entry or else from its data file.
fn clock_of_ended(process: u32, [image, clock]: &[AtomicU64; 2]) -> u64 {
    let this = u64::from(process) + 1;
    if image.load(Ordering::Acquire) == this {
        let known = clock.load(Ordering::Acquire);
        // Recheck, because another thread may have seen the slot reused and be caching another image's clock.
        if image.load(Ordering::Acquire) == this {
            return known;
        }
    }
    let found = chunk::latest_clock_of(process);
    image.store(0, Ordering::Release);
    clock.store(found, Ordering::Release);
    image.store(this, Ordering::Release);
    found
}

/// Like [`may_have_waited`], after a wait for a child's exit. A child that was killed by a signal neither published its
/// clock nor freed its slot, so its clock is read from its data file.
pub fn may_have_reaped() {
    may_have_waited();
    let Some(thread) = thread::current_if_known() else { return };
    if control::mode() != Mode::Record {
        return;
    }
    for (number, slot) in control::control_block().processes.iter().enumerate() {
        let pid = slot.pid.load(Ordering::Acquire);
        let in_use = pid != 0 && slot.state.load(Ordering::Acquire) == IN_USE;
        if !in_use || pid == control::outer_pid() || procfs::exists(pid) {
            continue;
        }
        thread.join_clock(clock_of_ended(slot.process.load(Ordering::Acquire), &ENDED[number]));
    }
}
