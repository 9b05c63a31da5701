//! The exhaustive table of the happens-before edges that each kind of event creates.
//!
//! Edges come from what a primitive guarantees, not from timestamps: an event's position in the replay's total order is
//! not synchronisation.

use crate::openmp::Direction;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use relive_order::Kind;
use relive_rt::state::object_clock::{Internal, ObjectClock, SyncDirection, internal, is_internal, is_of_arena};
use relive_rt::state::thread;

/// A lock acquires nothing, so that the pass finds the races that another order of critical sections might show.
pub(super) static IGNORES_LOCKS: AtomicBool = AtomicBool::new(false);

/// The effect of an event on its objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Edge {
    /// The thread happens after all earlier releases.
    Acquire,
    /// Like [`Edge::Acquire`], but ignores the releases of other readers.
    AcquireShared,
    /// Like [`Edge::Acquire`], and the thread is the lock's writer until it releases the lock.
    AcquireAsWriter,
    /// Later acquires happen after this event.
    Release,
    /// Releases a lock that is held either for reading or for writing.
    ReleaseEither,
    /// An acquire followed by a release.
    AcquireRelease,
    /// Arrives at a barrier.
    Arrive,
    /// Departs from a barrier.
    Depart,
    /// Creates no edge, but memory may change owner afterwards, so the thread's accesses are submitted first.
    Flush,
    /// Creates no edge.
    Nothing,
}

impl Edge {
    /// What the edge does with its object, if that is a lock or the like.
    pub(crate) fn direction(self) -> Option<Direction> {
        match self {
            Self::Acquire | Self::AcquireShared | Self::AcquireAsWriter => Some(Direction::ACQUIRE),
            Self::Release | Self::ReleaseEither => Some(Direction::RELEASE),
            Self::AcquireRelease => Some(Direction { acquires: true, releases: true }),
            Self::Arrive | Self::Depart | Self::Flush | Self::Nothing => None,
        }
    }
}

/// Returns the edge that an event of `kind` creates on the object `cell`.
pub(super) fn of(kind: Kind, cell: Option<&ObjectClock>) -> Edge {
    match kind {
        Kind::Lock | Kind::SpinLock | Kind::ReadLock | Kind::WriteLock if IGNORES_LOCKS.load(Relaxed) => Edge::Flush,
        // Sent and delivered signals, and cancellations, all use one object per process.
        Kind::Lock
        | Kind::SpinLock
        | Kind::Wake
        | Kind::SemWait
        | Kind::StreamLock
        | Kind::Deliver
        | Kind::ThreadExit => Edge::Acquire,
        Kind::ReadLock => Edge::AcquireShared,
        Kind::WriteLock => Edge::AcquireAsWriter,
        Kind::Unlock
        | Kind::SpinUnlock
        | Kind::WaitRelease
        | Kind::Signal
        | Kind::Broadcast
        | Kind::Post
        | Kind::OnceDone
        | Kind::StreamUnlock
        | Kind::Cancel
        | Kind::Kill => Edge::Release,
        Kind::RwUnlock => Edge::ReleaseEither,
        Kind::Arrive => Edge::Arrive,
        Kind::Depart => Edge::Depart,
        Kind::LibcCall => match cell {
            None => Edge::Nothing,
            // Heap blocks move between threads, and addresses are reused by later mappings.
            Some(cell) if is_of_arena(cell) => Edge::Flush,
            Some(cell) if [Internal::Heap, Internal::Memory].iter().any(|&of| core::ptr::eq(cell, internal(of))) => {
                Edge::Flush
            }
            // A read from a descriptor may have consumed a signal.
            Some(cell) if core::ptr::eq(cell, internal(Internal::Signals)) => Edge::Acquire,
            // The locks that libc takes for its own state guarantee nothing to the program.
            Some(cell) if is_internal(cell) => Edge::Nothing,
            // Descriptors, files, semaphores and queues: the sender releases and the receiver acquires.
            Some(_) => match thread::current_if_known().and_then(|thread| thread.sync_direction.get()) {
                Some(SyncDirection::Release | SyncDirection::ReleaseTo(_)) => Edge::Release,
                Some(SyncDirection::Acquire | SyncDirection::AcquireObserved) => Edge::Acquire,
                Some(SyncDirection::Outward) => Edge::Flush,
                None => Edge::AcquireRelease,
            },
        },
        // relive's own sections serialise thread creation and library loading, which guarantees nothing to the program.
        // Creations and joins are reported separately, with the other thread's index. Atomic instructions synchronise
        // through their bytes, as synchronisation variables.
        Kind::LibcEnter | Kind::LibcLeave | Kind::Create | Kind::Join | Kind::Fork | Kind::Spawn | Kind::Atomic => {
            Edge::Nothing
        }
        // Two MPI calls of one rank are ordered only by chance.
        Kind::Mpi => Edge::Nothing,
        // The thread's last accesses count too, and no later event would submit them.
        Kind::Exit => Edge::Flush,
    }
}

/// True if events of this kind always release and never acquire, whatever their objects.
pub(super) fn only_releases(kind: Kind) -> bool {
    matches!(of(kind, None), Edge::Release | Edge::ReleaseEither | Edge::Arrive)
}

#[cfg(test)]
mod tests {
    use super::{Edge, of};
    use relive_order::Kind;
    use relive_rt::state::object_clock::{Internal, clock_at, internal};

    #[test]
    fn what_libc_locks_for_itself_orders_nothing_and_what_programs_lock_does() {
        assert_eq!(of(Kind::LibcCall, Some(internal(Internal::Random))), Edge::Nothing);
        assert_eq!(of(Kind::LibcCall, Some(internal(Internal::Heap))), Edge::Flush);
        assert_eq!(of(Kind::LibcCall, Some(clock_at(0x7000_1234))), Edge::AcquireRelease);
        assert_eq!(of(Kind::Lock, Some(clock_at(0x7000_1234))), Edge::Acquire);
    }
}
