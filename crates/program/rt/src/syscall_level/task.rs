//! What the kernel would keep for a thread.
//!
//! Only the thread whose run it is touches this state, its own or another thread's.

use super::Image;
use super::actions::{Actions, AlternateStack};
use super::cloning::Request;
use super::crashes::Handler;
use super::futex::inheritance::Waiting;
use super::snapshot::restore::SavedThread;
use super::tracing::Traced;
use crate::lifecycle::Child;
use crate::scheduler::direct::{self, Sharer};
use crate::state::invariant::{self, Invariant};
use crate::state::level;
use crate::state::thread::Thread;
use crate::tools::dbi;
use core::cell::Cell;
use core::sync::atomic::{AtomicBool, AtomicPtr, Ordering::Relaxed};
use relive_dbi::{FAULT_SIGNALS, ThreadBlock};
use relive_sys::linux::signal::bit;
use relive_sys::linux::syscall::number::SIGALTSTACK;
use relive_sys::linux::syscall::syscall6;

/// A task's mapping holds the task, the stack for the kernel's signal frames, and then its buffer.
const STACK_END: usize = 64 << 10;
pub(super) const BUFFER_BYTES: usize = 1 << 20;

/// The list of all tasks, including those that are free.
static FIRST: AtomicPtr<Task> = AtomicPtr::new(core::ptr::null_mut());
/// A task has become free since a search has found none. Each task has its own mapping, so a search is slow.
static MAY_HAVE_FREE: AtomicBool = AtomicBool::new(false);

/// What a new thread is.
#[derive(Clone, Copy)]
pub(super) enum Start {
    Image(Image),
    Thread(Child),
    VforkChild(Request),
    Restored(SavedThread),
}

/// Where a thread is, for a snapshot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// Before its first tick.
    Start,
    Program,
    /// In a system call, which it began after this many anchors.
    Call {
        anchors: u64,
    },
}

/// The state of which a `vfork` child has its own copy.
#[derive(Clone, Default)]
pub(super) struct State {
    /// The recorded id, or 0 if the task is free.
    pub(super) tid: Cell<u32>,
    /// The word to clear and the list of robust futexes to release when the thread exits.
    pub(super) exit_word: Cell<usize>,
    pub(super) robust_list: Cell<usize>,
    pub(super) mask: Cell<u64>,
    /// The mask of the call that a signal has just interrupted, such as `sigsuspend`.
    pub(super) waiting_mask: Cell<Option<u64>>,
    /// The signal that its last `tgkill` has sent to itself, or 0.
    pub(super) raised: Cell<u32>,
    /// The address of the return address, if the current system call is one that the kernel's vDSO would answer.
    pub(super) vdso_return_slot: Cell<Option<usize>>,
    pub(super) stack: Cell<AlternateStack>,
    /// `None` for the actions of the process.
    pub(super) actions: Cell<Option<&'static Actions>>,
    /// It shares the memory, and is scheduled like a thread, but is a process of its own.
    pub(super) is_process: Cell<bool>,
    /// The replay has reached the end of the thread's recording.
    pub(super) is_parked: Cell<bool>,
}

impl State {
    pub(super) fn assign(&self, other: &Self) {
        self.tid.set(other.tid.get());
        self.exit_word.set(other.exit_word.get());
        self.robust_list.set(other.robust_list.get());
        self.mask.set(other.mask.get());
        self.stack.set(other.stack.get());
        self.actions.set(other.actions.get());
        self.is_process.set(other.is_process.get());
    }
}

#[repr(C)]
pub(super) struct Task {
    pub(super) block: ThreadBlock,
    pub(super) state: State,
    pub(super) start: Cell<Start>,
    pub(super) place: Cell<Place>,
    pub(super) thread: Cell<*const Thread>,
    /// The futex with priority inheritance that it waits for.
    pub(super) waiting: Cell<Option<Waiting>>,
    /// In a recording, its process if that is not this one.
    pub(super) sharer: Cell<Option<&'static Sharer>>,
    /// Under `--keep-last`, the handler of a crash signal that it runs.
    pub(super) crash_handler: Cell<Option<Handler>>,
    pub(super) traced: Cell<Traced>,
    next: *mut Task,
}

fn all() -> impl Iterator<Item = *mut Task> {
    let present = |task: *mut Task| Some(task).filter(|task| !task.is_null());
    // SAFETY: tasks are never unmapped.
    core::iter::successors(present(FIRST.load(Relaxed)), move |&task| present(unsafe { (*task).next }))
}

impl Task {
    /// Returns a task that is free until [`Self::begin`]. A thread that has exited is gone before the next run begins.
    pub(super) fn allocate() -> Option<&'static Self> {
        // SAFETY: tasks are never unmapped, and no thread uses a free one.
        unsafe {
            let is_free = |&task: &*mut Self| (*task).state.tid.get() == 0 && !(*task).state.is_process.get();
            let free = if MAY_HAVE_FREE.load(Relaxed) { all().find(is_free) } else { None };
            MAY_HAVE_FREE.store(free.is_some(), Relaxed);
            let (place, next) = if let Some(free) = free {
                (free, (*free).next)
            } else {
                let new = dbi::map(STACK_END + BUFFER_BYTES)?.as_ptr().cast();
                (new, FIRST.swap(new, Relaxed))
            };
            let start = Cell::new(Start::Thread(core::ptr::null()));
            let (waiting, sharer) = Default::default();
            place.write(Self {
                block: ThreadBlock::default(),
                state: State::default(),
                start,
                place: Cell::new(Place::Start),
                thread: Cell::default(),
                waiting,
                sharer,
                crash_handler: Cell::new(None),
                traced: Cell::default(),
                next,
            });
            Some(&*place)
        }
    }

    pub(super) fn begin(&self, tid: u32) {
        MAY_HAVE_FREE.fetch_or(tid == 0, Relaxed);
        self.state.tid.set(tid);
        self.state.exit_word.set(0);
        self.state.robust_list.set(0);
        self.waiting.set(None);
        self.traced.take();
    }

    pub(super) fn current() -> &'static Self {
        let block = level::thread_block().expect("the process is at the syscall level");
        // SAFETY: each block is the first field of a task.
        unsafe { &*(core::ptr::from_ref(block).addr() as *const Self) }
    }

    /// Asserts that the calling thread, whose task this is, may touch the tasks.
    pub(super) fn check_run(&self) {
        invariant::check(direct::has_run(), Invariant::TaskHasRun);
        invariant::check(self.state.tid.get() != 0, Invariant::TaskIsLive);
    }

    /// Whether a signal has arrived although the program blocks it. The runtime needs a few signals for its own faults.
    pub(super) fn has_blocked_signal(&self) -> bool {
        // A call such as `sigsuspend` has had another mask.
        let mask = self.state.waiting_mask.get().unwrap_or(self.state.mask.get());
        self.block.signal().is_some_and(|info| mask & FAULT_SIGNALS & bit(info.number as u32) != 0)
    }

    /// The tasks that have a thread.
    pub(super) fn live() -> impl Iterator<Item = &'static Self> {
        // SAFETY: tasks are never unmapped.
        all().map(|task| unsafe { &*task }).filter(|task| task.state.tid.get() != 0)
    }

    /// The runtime's state of a live task's thread.
    pub(super) fn thread(&self) -> &'static Thread {
        // SAFETY: the pointer is set before the task begins, and the state outlives its thread.
        unsafe { &*self.thread.get() }
    }

    pub(super) fn address(&self) -> usize {
        core::ptr::from_ref(self).addr()
    }

    /// The address of [`BUFFER_BYTES`] for the kernel to write to while another thread runs.
    pub(super) fn buffer(&self) -> usize {
        self.address() + STACK_END
    }

    /// Makes the kernel put the calling thread's signal frames on this task's stack.
    pub(super) fn install_stack(&self) {
        let stack = [self.address() + size_of::<Self>(), 0, STACK_END - size_of::<Self>()];
        // SAFETY: the kernel reads three words, which describe a part of the task's mapping.
        unsafe { syscall6(SIGALTSTACK, stack.as_ptr().addr(), 0, 0, 0, 0, 0) };
    }
}
