//! Watches the members that share this process's memory but are processes of their own (`CLONE_VM`).
//!
//! A signal may kill or stop such a member alone, and it cannot end its run then. So while there is one, each thread that
//! waits for a run also polls.

use super::{Queue, domain, member, ring};
use crate::state::{arena, control, log};
use crate::stream::unsupported;
use core::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use core::sync::atomic::{AtomicBool, AtomicPtr, AtomicU32};
use relive_sys::linux::constants::SIGKILL;
use relive_sys::linux::{procfs, syscall};
use relive_trace::control::scheduler::member as state;

static FIRST: AtomicPtr<Sharer> = AtomicPtr::new(core::ptr::null_mut());

/// Such a process, in a recording.
pub(crate) struct Sharer {
    /// The kernel clears this word when the process dies (`CLONE_CHILD_CLEARTID`).
    pub(crate) is_alive: AtomicU32,
    is_member: AtomicBool,
    member: AtomicU32,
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

    /// Begins to watch the process, which is member `index`. The caller is the thread with the kernel id `tid`.
    pub(in crate::gate::schedule) fn watch(&'static self, index: u32, tid: u32) {
        let queue = Queue::lock(tid);
        self.member.store(index, Relaxed);
        self.is_member.store(true, Relaxed);
        self.next.store(FIRST.load(Relaxed), Relaxed);
        FIRST.store(core::ptr::from_ref(self).cast_mut(), Release);
        // They sleep without a timeout.
        queue.of_process().for_each(|(_, member)| ring(&member.bell));
    }

    /// Called by the process itself, which is about to leave the queue in the usual way.
    pub(crate) fn forget(&self) {
        self.is_member.store(false, Relaxed);
    }

    pub(crate) fn has_died(&self) -> bool {
        self.is_alive.load(Acquire) == 0
    }
}

fn watched() -> impl Iterator<Item = &'static Sharer> {
    // SAFETY: a link is null, or leads to memory that is never freed.
    let follow = |link: &AtomicPtr<Sharer>| unsafe { link.load(Acquire).as_ref() };
    core::iter::successors(follow(&FIRST), move |sharer| follow(&sharer.next))
        .filter(|sharer| sharer.is_member.load(Relaxed))
}

pub(in crate::gate::schedule) fn exist() -> bool {
    watched().next().is_some()
}

/// Makes a fork child forget those of its parent.
pub(super) fn reset() {
    FIRST.store(core::ptr::null_mut(), Relaxed);
}

/// Whether a thread has ended. The caller may be in a PID namespace from which no signal reaches that thread.
fn has_ended(tid: u32) -> bool {
    if procfs::is_listed(tid) { procfs::is_zombie(tid) } else { !procfs::exists(tid) }
}

impl Queue {
    /// Frees the sharers that were killed, and takes the run from one that was stopped before it began. `has_slept_long`
    /// allows the checks that need `/proc`.
    pub(in crate::gate::schedule) fn check_sharers(&mut self, has_slept_long: bool) {
        for sharer in watched() {
            let index = sharer.member.load(Relaxed);
            let is_holder = domain().holder.load(Relaxed) == index + 1;
            let is_running = is_holder && domain().is_taken.load(Relaxed) != 0;
            if sharer.has_died() {
                sharer.forget();
                if is_running {
                    end_recording();
                }
                member(index).state.store(state::FREE, Relaxed);
                self.wake_all();
            } else if has_slept_long && is_holder && !is_running && procfs::is_stopped(member(index).tid.load(Relaxed))
            {
                // It makes itself runnable again when it continues.
                member(index).state.store(state::IN_KERNEL, Relaxed);
            } else {
                continue;
            }
            if is_holder || domain().holder.load(Relaxed) == 0 {
                self.pass_on();
            }
        }
        if has_slept_long && exist() && self.is_orphaned() {
            syscall::tgkill(syscall::getpid(), syscall::gettid(), SIGKILL);
            syscall::exit_group(128 + SIGKILL);
        }
    }

    /// Ends all futex waits. The first thread that returns from one releases the futexes of the dead process.
    fn wake_all(&mut self) {
        for (_, other) in self.of_process() {
            let waits = matches!(other.state.load(Relaxed), state::WAITING | state::WAITING_TIMED);
            if waits && other.address.load(Relaxed) != 0 {
                self.set_state(other, state::RUNNABLE);
            }
        }
    }

    /// Whether the process was killed, so that only sharers are left. Its recording has ended then.
    fn is_orphaned(&self) -> bool {
        let is_sharer = |index| watched().any(|sharer| sharer.member.load(Relaxed) == index);
        has_ended(control::outer_pid())
            && self.of_process().all(|(index, other)| is_sharer(index) || has_ended(other.tid.load(Relaxed)))
    }
}

/// Nothing says at which instruction the sharer's run ended, so no later run can be replayed.
fn end_recording() {
    log::line(format_args!(
        "recording of process {} ends here: a child that shares its memory (CLONE_VM) was killed from outside while it ran; \
         the program goes on",
        control::pid()
    ));
    unsupported::cut_here();
}
