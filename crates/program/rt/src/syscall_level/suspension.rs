//! `CLONE_VFORK` for a child that has a copy of its parent's memory.
//!
//! The kernel must not suspend the parent, which would keep its run. So a recorded parent polls a word that only the two
//! runtimes share. A replay follows the schedule.

use super::is_replay;
use crate::gate::kernel_clock;
use crate::scheduler::{self, direct};
use crate::state::{thread, vfork_child};
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use core::sync::atomic::{AtomicBool, AtomicPtr};
use relive_sys::linux::constants::{MAP_ANONYMOUS, P_PID, PAGE, WEXITED};
use relive_sys::linux::syscall::number::WAITID;
use relive_sys::linux::syscall::{self, syscall6};

/// How often a suspended parent checks on a child that does not share its memory.
const POLL_US: u64 = 1000;

/// Whether this process's parent is suspended, and in a recording the word that lets it go on.
static HAS_PARENT: AtomicBool = AtomicBool::new(false);
static RESUMES: AtomicPtr<AtomicBool> = AtomicPtr::new(core::ptr::null_mut());

/// The word of one such `clone`. It is null in a replay.
pub(super) struct Suspension(*mut AtomicBool);

impl Suspension {
    pub(super) fn prepare() -> Self {
        let flags = syscall::MAP_SHARED | MAP_ANONYMOUS as u32;
        let address = if is_replay() { 0 } else { syscall::mmap(PAGE, flags, -1, 0).max(0) };
        Self(address as *mut AtomicBool)
    }

    /// Waits in the parent. `result` is that of the `clone`.
    pub(super) fn wait(self, result: isize) {
        // SAFETY: the pointer is null, or its page is mapped until the end of this function.
        if let Some(resumes) = unsafe { self.0.as_ref() } {
            while result > 0 && !resumes.load(Acquire) && !has_ended(result as u32) {
                direct::let_others_run(POLL_US);
            }
            // SAFETY: nothing in this process uses the page any more.
            unsafe { syscall::munmap(self.0.addr(), PAGE) };
        }
        scheduler::anchor(thread::current());
        kernel_clock::may_have_waited();
    }
}

/// Called in each fork child.
pub(super) fn child_begins(suspension: Option<Suspension>) {
    HAS_PARENT.store(suspension.is_some(), Relaxed);
    RESUMES.store(suspension.map_or(core::ptr::null_mut(), |suspension| suspension.0), Relaxed);
}

/// Whether the caller's parent waits for it.
pub(super) fn has_parent() -> bool {
    HAS_PARENT.load(Relaxed) && !vfork_child::is_child()
}

/// Lets the parent go on, because this image ends.
pub(super) fn resume_parent() {
    if has_parent() {
        kernel_clock::may_wake();
        // SAFETY: the pointer is null, or its page stays mapped in the child.
        unsafe { RESUMES.load(Relaxed).as_ref() }.inspect(|resumes| resumes.store(true, Release));
    }
}

/// Whether the child has ended. `SIGKILL` gives it no time to say so.
fn has_ended(pid: u32) -> bool {
    /// `WNOHANG`, `WNOWAIT` and `__WALL`.
    const ONLY_LOOK: usize = 0x4100_0001;
    let mut info = [0u32; 32];
    // SAFETY: the buffer holds the 128 bytes of a `siginfo_t`.
    let result = unsafe { syscall6(WAITID, P_PID, pid as usize, info.as_mut_ptr().addr(), WEXITED | ONLY_LOOK, 0, 0) };
    if result == 0 { info[0] != 0 } else { !syscall::process_exists(pid) }
}
