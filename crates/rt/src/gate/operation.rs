//! How an interceptor tells the gate what the program does, without knowing who wants to know.
//!
//! The gate passes each description to the [`Observer`]s. With none of them at work, a call costs their flag tests.

use super::observer::Observer;
use crate::state::object_clock::ObjectClock;
use crate::upcalls::Observers;
use core::ffi::CStr;
use core::ops::Range;
use relive_order::Kind;

/// An operation on a synchronisation object.
#[derive(Clone, Copy, Debug)]
pub struct Operation<D> {
    /// The kind of its event.
    pub kind: Kind,
    /// The address of the object; for a join, the index of the thread.
    pub object: usize,
    /// The program's call site.
    pub pc: usize,
    /// Returns the [`Details`]. It is called only for an observer that wants them.
    pub details: D,
}

/// What else is known about an operation and its object.
#[derive(Clone, Copy, Debug, Default)]
pub struct Details {
    /// What identifies the object in every process that maps it.
    pub shared_key: Option<u64>,
    /// How long the operation may wait.
    pub wait: Wait,
    /// The lock admits its owner again, or fails at once.
    pub is_reentrant: bool,
    /// The lock outlives its owner.
    pub is_robust: bool,
    /// The lock has had no event since it was initialised.
    pub is_fresh: bool,
    /// The value of a semaphore, or the number of threads of a barrier.
    pub count: u32,
}

/// How long an operation waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Wait {
    /// For as long as it takes.
    #[default]
    Forever,
    /// It is a try, or has a timeout.
    MayFail,
    /// It has waited until the absolute `struct timespec` at this address.
    TimedOut(usize),
}

impl<D: Fn() -> Details> Operation<D> {
    /// Call it in a replay before an operation that may wait asks for its turn.
    #[inline(always)]
    pub fn requested(&self) {
        Observers::requested(self);
    }

    /// Call it while the operation has the turn: after it has acquired its object, or before it releases it.
    #[inline(always)]
    pub fn completed(&self) {
        Observers::completed(self);
    }
}

/// Something that the calling thread does besides its events.
#[derive(Clone, Debug)]
pub enum Action<'a> {
    /// The runtime has started up. The auxiliary vector is at this address.
    StartsProgram(usize),
    /// It is about to create a process.
    CreatesProcess,
    /// It gives the thread with this index this name.
    NamesThread(u32, &'a CStr),
    /// It installs a handler of this signal.
    InstallsHandler(u32),
    /// It is about to run the handler of this signal.
    StartsHandler(u32),
    /// It calls `pthread_once`.
    CallsOnce,
    /// It is about to unlock the mutex at this address, which it does not hold.
    UnlocksForeignMutex(usize),
    /// It has locked the robust mutex with this clock.
    LocksRobustMutex(&'a ObjectClock),
    /// It has unlocked that.
    UnlocksRobustMutex(&'a ObjectClock),
    /// It is about to unlock a stream whose lock protects only this buffer.
    LeavesStreamBuffer(Range<usize>),
    /// libc reads so many bytes at this address for it.
    Reads(usize, usize),
    /// libc has written so many bytes at this address for it.
    Writes(usize, usize),
}

impl Action<'_> {
    /// Passes the action to the observers.
    #[inline(always)]
    pub fn report(&self) {
        Observers::action(self);
    }
}

/// Whether an observer wants the actions on memory and on foreign mutexes, which take work to find out.
#[inline(always)]
pub fn are_accesses_wanted() -> bool {
    Observers::wants_accesses()
}
