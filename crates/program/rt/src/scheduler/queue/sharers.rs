//! Watches the members that share this process's memory but are processes of their own (`CLONE_VM`).
//!
//! A signal may kill or stop such a member alone, and it cannot end its run then. So while there is one, each thread that
//! waits for a run also polls.

use super::{Queue, machine, ring};
use crate::state::{arena, control, log};
use crate::stream::unsupported;
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use core::sync::atomic::{AtomicBool, AtomicPtr, AtomicU32};
use relive_sys::linux::constants::SIGKILL;
use relive_sys::linux::{procfs, syscall};

static FIRST: AtomicPtr<Sharer> = AtomicPtr::new(core::ptr::null_mut());

/// Such a process, in a recording.
pub(crate) struct Sharer {
    /// The kernel clears this word when the process dies (`CLONE_CHILD_CLEARTID`).
    pub(crate) is_alive: AtomicU32,
    is_watched: AtomicBool,
    has_finished: AtomicBool,
    member: AtomicU32,
    thread: AtomicU32,
    next: AtomicPtr<Sharer>,
}

impl Sharer {
    /// Allocates the state of a process that is about to be created.
    pub(crate) fn allocate() -> Option<&'static Self> {
        // SAFETY: the memory is aligned and never freed, and zeros are a valid value.
        let new = unsafe { &*arena::allocate(size_of::<Self>())?.cast::<Self>() };
        new.is_alive.store(1, Relaxed);
        Some(new)
    }

    /// Begins to watch the process, which is member `index` and has the id `pid`. The caller has the kernel id `tid`.
    pub(in crate::scheduler) fn watch(&'static self, index: u32, pid: u32, tid: u32) {
        let queue = Queue::lock(tid);
        // It may be stopped before it can store its id itself. In a nested PID namespace only it knows its outer id.
        if !procfs::is_nested() {
            super::member(index).tid.store(pid, Relaxed);
        }
        self.member.store(index, Relaxed);
        self.thread.store(super::member(index).thread.load(Relaxed), Relaxed);
        self.is_watched.store(true, Relaxed);
        self.next.store(FIRST.load(Relaxed), Relaxed);
        FIRST.store(core::ptr::from_ref(self).cast_mut(), Release);
        // They sleep without a timeout.
        queue.of_process().for_each(|(_, member)| ring(&member.bell));
    }

    /// Called by the process itself, which is about to leave the queue in the usual way. It may yet be killed before that.
    pub(crate) fn finish(&self) {
        self.has_finished.store(true, Release);
    }

    pub(crate) fn has_died(&self) -> bool {
        self.is_alive.load(Acquire) == 0
    }
}

fn watched() -> impl Iterator<Item = &'static Sharer> {
    // SAFETY: a link is null, or leads to memory that is never freed.
    let follow = |link: &AtomicPtr<Sharer>| unsafe { link.load(Acquire).as_ref() };
    core::iter::successors(follow(&FIRST), move |sharer| follow(&sharer.next))
        .filter(|sharer| sharer.is_watched.load(Relaxed))
}

pub(super) fn all() -> impl Iterator<Item = machine::Sharer> {
    watched().map(|sharer| machine::Sharer {
        member: sharer.member.load(Relaxed),
        thread: sharer.thread.load(Relaxed),
        has_died: sharer.has_died(),
        has_finished: sharer.has_finished.load(Acquire),
    })
}

/// Stops watching the dead sharer that was the thread with this index.
pub(super) fn forget(thread: u32) {
    if let Some(sharer) = watched().find(|sharer| sharer.thread.load(Relaxed) == thread) {
        sharer.is_watched.store(false, Relaxed);
    }
}

/// Makes a fork child forget those of its parent.
pub(super) fn reset() {
    FIRST.store(core::ptr::null_mut(), Relaxed);
}

/// Whether a thread has ended. The caller may be in a PID namespace from which no signal reaches that thread.
fn has_ended(tid: u32) -> bool {
    if procfs::is_listed(tid) { procfs::is_zombie(tid) } else { !procfs::exists(tid) }
}

/// Kills the calling sharer if its process was killed, so that only sharers are left. Their recording has ended then.
pub(in crate::scheduler) fn end_if_orphaned(queue: &Queue) {
    let is_sharer = |index| watched().any(|sharer| sharer.member.load(Relaxed) == index);
    if watched().next().is_some()
        && has_ended(control::outer_pid())
        && queue.of_process().all(|(index, other)| is_sharer(index) || has_ended(other.tid.load(Relaxed)))
    {
        syscall::tgkill(syscall::getpid(), syscall::gettid(), SIGKILL);
        syscall::exit_group(128 + SIGKILL);
    }
}

/// Nothing says at which instruction the sharer's run ended, so no later run can be replayed.
pub(super) fn end_recording() {
    log::line(format_args!(
        "recording of process {} ends here: a child that shares its memory (CLONE_VM) was killed from outside while it ran; \
         the program goes on",
        control::pid()
    ));
    unsupported::cut_here();
}
