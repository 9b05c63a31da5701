//! What each thread's events change in the identification pass: its locks and its last operation.
//!
//! Each thread has this state under a lock of its own. Most events follow no access to a watched byte, and then do not
//! need the lock of the whole pass, for which all threads would contend. A thread that needs both takes that one first.

use super::Operation;
use super::locks::HeldLock;
use super::recent_stacks::{Position, RecentStacks};
use super::stacks::{LOCK_WORDS, Stack};
use crate::access_tool;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicBool, Ordering};
use relive_order::Kind;
use relive_rt::state::thread;
use relive_sys::sync::lock::{Guard, Lock};

/// One thread's state.
#[derive(Default)]
pub(super) struct Progress {
    pub(super) locks: Vec<HeldLock>,
    pub(super) last: Option<Operation>,
    /// The execution counts of the counted instructions at an event of the trace before the `last` one.
    earlier_hits: [u64; 2],
    /// The same at the `last` event. At the syscall level the trace lacks most events, and a debugger cannot count from those.
    last_hits: [u64; 2],
    pub(super) recent: RecentStacks,
}

impl Progress {
    /// Applies an event on the object `key`. `taken` is the thread's stack, if the event takes a lock.
    pub(super) fn event(&mut self, kind: Kind, key: u64, taken: Option<Stack>) -> Operation {
        self.update_locks(kind, key, taken);
        (self.earlier_hits, self.last_hits) = (self.hits_at_event(), access_tool::hit_counts());
        *self.last.insert(Operation { event: thread::current().replay.events() + 1, kind, key })
    }

    /// The execution counts at the last event that the trace has.
    pub(super) fn hits_at_event(&self) -> [u64; 2] {
        let is_in_trace = self.last.as_ref().is_some_and(|last| last.event <= thread::current().replay.events());
        if is_in_trace { self.last_hits } else { self.earlier_hits }
    }

    /// Makes the counts begin now, in a fork child.
    pub(super) fn restart_hits(&mut self) {
        self.earlier_hits = access_tool::hit_counts();
    }

    pub(super) fn update_locks(&mut self, kind: Kind, key: u64, taken: Option<Stack>) {
        if let Some(taken) = taken {
            self.locks.push(HeldLock::new(key, kind == Kind::ReadLock, taken));
        } else if matches!(kind, Kind::Unlock | Kind::SpinUnlock | Kind::RwUnlock | Kind::WaitRelease)
            && let Some(at) = self.locks.iter().rposition(|held| held.key == key)
        {
            self.locks.remove(at);
        }
    }
}

pub(super) fn takes_lock(kind: Kind) -> bool {
    matches!(kind, Kind::Lock | Kind::SpinLock | Kind::WriteLock | Kind::ReadLock | Kind::Wake)
}

#[repr(align(128))]
struct Slot {
    /// True if the thread has accessed watched bytes since its last event. Only that thread uses this.
    has_accessed: AtomicBool,
    progress: Lock<Progress>,
}

/// The state of all threads, by index.
#[derive(Clone, Copy)]
pub(crate) struct AllProgress(&'static [Slot]);

impl AllProgress {
    pub(crate) fn new(threads: u32) -> Self {
        let slot = |_| Slot { has_accessed: AtomicBool::new(false), progress: Lock::new(Progress::default()) };
        Self((0..threads).map(slot).collect::<Vec<_>>().leak())
    }

    pub(super) fn of(self, thread: u32) -> Guard<'static, Progress> {
        self.0[thread as usize].progress.lock()
    }

    /// True if the thread has accessed watched bytes since its last event. Always false in the detection pass.
    #[inline]
    pub(crate) fn has_accessed(self, me: u32) -> bool {
        self.0.get(me as usize).is_some_and(|slot| slot.has_accessed.load(Ordering::Relaxed))
    }

    pub(super) fn set_accessed(self, me: u32, has_accessed: bool) {
        self.0[me as usize].has_accessed.store(has_accessed, Ordering::Relaxed);
    }

    /// Applies an event of thread `me`, unless that needs the whole pass. Returns whether it did.
    pub(crate) fn try_event(self, me: u32, kind: Kind, key: u64) -> bool {
        if self.has_accessed(me) {
            return false;
        }
        let mut progress = self.of(me);
        let taken = takes_lock(kind).then(|| {
            let (general, ip) = access_tool::registers();
            progress.recent.find(Position::new(&general, ip, LOCK_WORDS))
        });
        let is_known = !matches!(taken, Some(None));
        if is_known {
            progress.event(kind, key, taken.flatten());
        }
        is_known
    }

    /// Forgets everything, in a fork child.
    pub(super) fn clear(self) {
        self.0.iter().for_each(|slot| *slot.progress.lock() = Progress::default());
    }
}
