//! The locks that the threads of the debugged process hold.

use core::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The number of held locks that are listed.
pub const HELD_LOCKS_MAX: usize = 1024;

/// A thread's hold on a synchronisation object, or its wait for one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The address of the object.
    pub object: u64,
    /// The return address of the program's call.
    pub pc: u64,
    /// The number of the call's event.
    pub event: u64,
    /// The index of the thread.
    pub thread: u32,
    /// The kind of the event (`order::Kind`).
    pub kind: u32,
}

/// A list of [`Claim`]s in shared memory, in the order in which they were made. It has one writer at a time.
#[derive(Debug)]
#[repr(C)]
pub struct HeldLocks {
    count: AtomicU64,
    /// The number of claims that did not fit.
    pub dropped: AtomicU64,
    entries: [[AtomicU64; 4]; HELD_LOCKS_MAX],
}

impl HeldLocks {
    /// Reads the list.
    pub fn get(&self) -> impl DoubleEndedIterator<Item = Claim> + ExactSizeIterator + Clone {
        self.entries.iter().take(self.count.load(Relaxed) as usize).map(|words| {
            let [object, pc, event, rest] = words.each_ref().map(|word| word.load(Relaxed));
            Claim { object, pc, event, thread: rest as u32, kind: (rest >> 32) as u32 }
        })
    }

    /// Appends `claim`.
    pub fn add(&self, claim: Claim) {
        let count = self.count.load(Relaxed);
        let Some(words) = self.entries.get(count as usize) else {
            self.dropped.fetch_add(1, Relaxed);
            return;
        };
        let values = [claim.object, claim.pc, claim.event, u64::from(claim.kind) << 32 | u64::from(claim.thread)];
        words.iter().zip(values).for_each(|(word, value)| word.store(value, Relaxed));
        self.count.store(count + 1, Relaxed);
    }

    /// Removes the last claim of `thread` on `object`. A thread may also unlock a mutex that another one holds.
    pub fn remove(&self, object: u64, thread: u32) {
        let own = self.get().rposition(|claim| claim.object == object && claim.thread == thread);
        let Some(index) = own.or_else(|| self.get().rposition(|claim| claim.object == object)) else { return };
        let count = self.get().len();
        for pair in self.entries[index..count].windows(2) {
            pair[0].iter().zip(&pair[1]).for_each(|(to, from)| to.store(from.load(Relaxed), Relaxed));
        }
        self.count.store(count as u64 - 1, Relaxed);
    }
}
