//! What a rank waits for in the calls that open and close the epochs of a window, other than `MPI_Win_fence`.
//!
//! The log lacks the groups of `MPI_Win_post` and `MPI_Win_start`. So a call is known to wait only if all other members
//! together have made too few of the calls that it needs.

use rustc_hash::FxHashMap;

/// A call on a window.
#[derive(Clone, Copy)]
pub(super) struct Epoch {
    pub(super) window: usize,
    /// The member that a lock is on; `None` for all.
    pub(super) target: Option<u32>,
    pub(super) is_exclusive: bool,
}

#[derive(Default)]
pub(super) struct Epochs {
    /// How often each rank has called a function, by window, rank and name.
    counts: FxHashMap<(usize, u32, &'static str), u64>,
    /// The locks that ranks have asked for and not released.
    locks: Vec<Lock>,
}

struct Lock {
    rank: u32,
    on: Epoch,
    /// The call that takes it has returned, and the one that releases it has not begun.
    is_held: bool,
}

impl Epoch {
    fn overlaps(self, other: Self) -> bool {
        self.window == other.window && self.target.zip(other.target).is_none_or(|(own, other)| own == other)
    }
}

impl Epochs {
    pub(super) fn begin(&mut self, rank: u32, name: &'static str, epoch: Epoch) {
        *self.counts.entry((epoch.window, rank, name)).or_default() += 1;
        if name.starts_with("Win_lock") {
            self.locks.push(Lock { rank, on: epoch, is_held: false });
        } else if name.starts_with("Win_unlock") {
            self.own_locks(rank, epoch).for_each(|lock| lock.is_held = false);
        }
    }

    pub(super) fn end(&mut self, rank: u32, name: &str, epoch: Epoch) {
        if name.starts_with("Win_lock") {
            self.own_locks(rank, epoch).for_each(|lock| lock.is_held = true);
        } else if name.starts_with("Win_unlock") {
            self.locks.retain(|lock| lock.rank != rank || !lock.on.overlaps(epoch));
        }
    }

    fn own_locks(&mut self, rank: u32, epoch: Epoch) -> impl Iterator<Item = &mut Lock> {
        self.locks.iter_mut().filter(move |lock| lock.rank == rank && lock.on.overlaps(epoch))
    }

    /// The [required](crate::model::Ranks::required) ranks of a call that never returned, if they are known. A library may
    /// defer a wait until the epoch ends.
    pub(super) fn need(&self, rank: u32, name: &str, epoch: Epoch, members: &[u32]) -> Option<Vec<Vec<u32>>> {
        let (own, needed) = match name {
            "Win_start" | "Win_complete" => ("Win_start", "Win_post"),
            "Win_wait" => ("Win_wait", "Win_complete"),
            "Win_post" => return None,
            _ => return self.holders(rank, epoch),
        };
        let count = |rank, name| self.counts.get(&(epoch.window, rank, name)).copied().unwrap_or(0);
        let others: Vec<u32> = members.iter().copied().filter(|&member| member != rank).collect();
        let made: u64 = others.iter().map(|&other| count(other, needed)).sum();
        (made < count(rank, own) && !others.is_empty()).then(|| vec![others])
    }

    fn holders(&self, rank: u32, epoch: Epoch) -> Option<Vec<Vec<u32>>> {
        let wanted: Vec<Epoch> =
            self.locks.iter().filter(|lock| lock.rank == rank && lock.on.overlaps(epoch)).map(|lock| lock.on).collect();
        let excludes =
            |held: Epoch| wanted.iter().any(|it| it.overlaps(held) && (it.is_exclusive || held.is_exclusive));
        let held = self.locks.iter().filter(|lock| lock.rank != rank && lock.is_held && excludes(lock.on));
        let ranks: Vec<Vec<u32>> = held.map(|lock| vec![lock.rank]).collect();
        (!ranks.is_empty()).then_some(ranks)
    }
}
