//! Tells a `vfork` child from the suspended thread on whose state it runs.

use super::{control, thread};
use core::cell::Cell;
use core::sync::atomic::{AtomicU32, Ordering};
use relive_sys::linux::identity::Identity;
use relive_sys::linux::procfs;
use relive_trace::control::flag;

/// The number of running `vfork` children. It keeps the test for one out of hot paths.
static RUNNING: AtomicU32 = AtomicU32::new(0);

const LOW_DESCRIPTORS: usize = 64;

/// What a `vfork` child does not share with its parent thread.
#[derive(Debug)]
pub struct VforkChild {
    is_running: Cell<bool>,
    is_parent_traced: Cell<bool>,
    /// In a recording the kernel clears this word when the parent thread dies (`set_tid_address`).
    pub(crate) has_parent: AtomicU32,
    /// The child has outlived its parent without a run, so nothing more of it is recorded.
    pub(crate) is_left_out: Cell<bool>,
    /// Who the child is. Its id is 0 until it runs.
    pub(crate) identity: Cell<Identity>,
    /// The id that the program sees.
    pub(crate) recorded_pid: Cell<u32>,
    /// For each low descriptor of the child, which output of the session it is.
    pub(crate) outputs: [Cell<u8>; LOW_DESCRIPTORS],
}

impl Default for VforkChild {
    fn default() -> Self {
        let outputs = [const { Cell::new(0) }; _];
        Self {
            is_running: Cell::new(false),
            is_parent_traced: Cell::new(false),
            has_parent: AtomicU32::new(1),
            is_left_out: Cell::new(false),
            identity: Cell::default(),
            recorded_pid: Cell::new(0),
            outputs,
        }
    }
}

impl VforkChild {
    /// Whether the thread has such a child now.
    pub fn is_running(&self) -> bool {
        self.is_running.get()
    }

    /// Whether the child runs while gdb keeps the other threads of the parent stopped. gdb does that because it has taken
    /// its breakpoints out of the shared memory.
    pub(crate) fn runs_alone(&self) -> bool {
        self.is_running() && self.is_parent_traced.get()
    }

    /// The thread is about to create the child, which inherits `outputs`.
    pub(crate) fn begin(&self, outputs: [u8; LOW_DESCRIPTORS]) {
        self.identity.take();
        self.recorded_pid.set(0);
        for (cell, output) in self.outputs.iter().zip(outputs) {
            cell.set(output);
        }
        self.is_parent_traced.set(control::has_flag(flag::DEBUGGER) && procfs::is_traced());
        self.is_running.set(true);
        RUNNING.fetch_add(1, Ordering::Relaxed);
    }

    /// The thread has resumed.
    pub(crate) fn end(&self) {
        self.is_running.set(false);
        RUNNING.fetch_sub(1, Ordering::Relaxed);
    }

    /// Makes a fork child forget the `vfork` children of its parent's threads, and that its parent may be one.
    pub(crate) fn reset_after_fork(&self) {
        self.is_running.set(false);
        RUNNING.store(0, Ordering::Relaxed);
    }
}

/// The state of the calling child, or `None` for any other caller.
#[inline]
pub(crate) fn child() -> Option<&'static VforkChild> {
    if RUNNING.load(Ordering::Relaxed) == 0 {
        return None;
    }
    let child = &thread::current_if_known()?.vfork;
    child.is_running().then_some(child)
}

/// Whether any thread of the process has such a child now.
pub(crate) fn is_any_running() -> bool {
    RUNNING.load(Ordering::Relaxed) != 0
}

/// Whether the caller is a `vfork` child.
#[inline]
pub fn is_child() -> bool {
    child().is_some()
}

/// Whether the caller is the process that the runtime's state describes, and no child that shares or has copied it.
pub fn is_own_process() -> bool {
    !is_child() && control::identity().is_caller()
}

/// Like [`is_own_process`], but the `vfork` child that runs in the thread's place counts too.
pub(crate) fn owns_thread_state() -> bool {
    child().map_or_else(control::identity, |child| child.identity.get()).is_caller()
}
