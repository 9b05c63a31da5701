//! Decides which accesses of one thread's earlier chunks would precede its running chunk if other threads had run them.
//!
//! Vector clocks cannot tell, because a thread has only one. So the thread's time is cut into *steps* at each release and
//! each new chunk. A chunk that acquires an object comes after all steps up to the one in which an earlier chunk has
//! released it. That is more order than there is, so it may hide a race but never invents one.

use alloc::collections::BTreeMap;
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use relive_happens_before::Epoch;

/// With more objects than this, the steps so far are taken to precede everything.
const OBJECTS_MAX: usize = 1 << 10;

/// Steps are numbered across all loops, so that no access of an earlier loop can be taken for one of the current loop.
fn new_step() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Relaxed)
}

/// What an operation does with its object. A relaxed atomic operation does neither.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Direction {
    pub(crate) acquires: bool,
    pub(crate) releases: bool,
}

impl Direction {
    pub(crate) const ACQUIRE: Self = Self { acquires: true, releases: false };
    pub(crate) const RELEASE: Self = Self { acquires: false, releases: true };
}

/// Where the running chunk stands.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Running {
    pub(crate) step: u64,
    first_step: u64,
    /// The steps before this one precede the current one.
    known: u64,
}

impl Running {
    /// Whether `step` is one of its own.
    pub(crate) fn has(self, step: u64) -> bool {
        step >= self.first_step
    }

    /// Whether it is concurrent with an access that the thread has made in `step`.
    pub(crate) fn may_race_with(self, step: u64) -> bool {
        (self.known..self.first_step).contains(&step)
    }
}

/// The order of one thread's chunks of a loop.
#[derive(Debug, Default)]
pub(super) struct ChunkOrder {
    running: Running,
    /// The steps before this one precede all later chunks too.
    floor: u64,
    /// The segment in which the thread was last seen.
    segment: Option<Epoch>,
    /// For each object, the step that has followed its last release.
    released: BTreeMap<u64, u64>,
    chunks: u64,
    synchronising_chunks: u64,
    has_synchronised: bool,
}

impl ChunkOrder {
    pub(super) fn begin_chunk(&mut self) {
        let step = new_step();
        if self.chunks == 0 {
            self.floor = step;
        }
        self.chunks += 1;
        self.has_synchronised = false;
        self.running = Running { step, first_step: step, known: self.floor };
    }

    /// How many chunks have begun.
    pub(super) fn chunks(&self) -> u64 {
        self.chunks
    }

    /// How many of them have used a lock or an atomic.
    pub(super) fn synchronising_chunks(&self) -> u64 {
        self.synchronising_chunks
    }

    /// The state of a thread in `segment`. If something unknown has ended its last segment, that may order anything.
    pub(super) fn running(&mut self, segment: Epoch) -> Running {
        if self.segment.replace(segment).is_some_and(|last| last != segment) {
            self.order_all();
        }
        self.running
    }

    fn order_all(&mut self) {
        self.floor = new_step();
        self.running = Running { step: self.floor, known: self.floor, ..self.running };
        self.released.clear();
    }

    /// Notes an operation on the object `key`, which has led from one of `segments` to the other. `has_news` says that it
    /// has acquired what another thread released, and that thread may have acquired any earlier step.
    pub(super) fn synchronised(&mut self, key: u64, direction: Direction, has_news: bool, segments: [Epoch; 2]) {
        self.running(segments[0]);
        self.segment = Some(segments[1]);
        self.synchronising_chunks += u64::from(!core::mem::replace(&mut self.has_synchronised, true));
        if has_news {
            self.running.known = self.running.step;
        } else if direction.acquires {
            // A release by this very chunk passes on nothing new.
            let of_earlier_chunk = self.released.get(&key).filter(|&&step| !self.running.has(step));
            self.running.known = self.running.known.max(of_earlier_chunk.copied().unwrap_or(0));
        }
        if self.released.len() == OBJECTS_MAX {
            self.order_all();
        } else if direction.releases {
            self.running.step = new_step();
            self.released.insert(key, self.running.step);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ChunkOrder, Direction, Epoch};

    /// Runs chunks that are separated by `|`. A capital letter locks, its small letter unlocks, `!` is unknown
    /// synchronisation and `.` an access. Returns whether the last access may race with the first.
    fn may_race(chunks: &str) -> bool {
        let (mut order, mut time, mut seen) = (ChunkOrder::default(), 1, alloc::vec::Vec::new());
        for chunk in chunks.split('|') {
            order.begin_chunk();
            for letter in chunk.bytes() {
                let before = Epoch::new(0, time);
                time += u64::from(letter == b'!' || letter.is_ascii_lowercase());
                let direction = if letter.is_ascii_lowercase() { Direction::RELEASE } else { Direction::ACQUIRE };
                match letter {
                    b'.' => seen.push(order.running(before)),
                    b'!' => {}
                    _ => {
                        let segments = [before, Epoch::new(0, time)];
                        order.synchronised(letter.to_ascii_lowercase().into(), direction, false, segments);
                    }
                }
            }
        }
        seen[seen.len() - 1].may_race_with(seen[0].step)
    }

    #[test]
    fn chunks_are_concurrent_unless_one_acquires_what_the_other_has_released() {
        for racing in [".|.", "A.a|B.b", "A.a|.", "Aa.|Aa.", ".Aa|.Aa", "Aa.|AaAa."] {
            assert!(may_race(racing), "{racing}");
        }
        for ordered in ["..", "A.a|A.a", ".Aa|Aa.", "A.a|AaBb|B.b", ".!|.", ".|!|."] {
            assert!(!may_race(ordered), "{ordered}");
        }
    }
}
