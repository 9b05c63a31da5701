//! The positions of a thread's OpenMP operations, and the steps between them that an MPI log stores.
//!
//! The upper bits of a position count calls of the OpenMP runtime, and the lower ones the locks and atomic instructions
//! since the last call. A plain load may decide whether a thread gets to those, as in double-checked locking, so their
//! number may differ in a replay. The positions then agree again at the next call.

const LOW_BITS: u32 = 24;
const LOW: u64 = (1 << LOW_BITS) - 1;
/// A step that counts calls has room for lower bits below this.
const SHORT: u64 = 8;

/// In the last position that a log stores: the thread waits in the OpenMP runtime for other threads of its process.
pub const WAITS: u64 = 1 << 63;
/// In the same: the thread has created tasks or teams, which other threads may run while they seem to wait.
pub const HAS_UNORDERED_WORK: u64 = 1 << 62;

/// The last position that a log stores, without its flags.
pub const fn of_last(stored: u64) -> u64 {
    stored & !(WAITS | HAS_UNORDERED_WORK)
}

/// The position of the call that follows the operation at `position`.
pub const fn next_call(position: u64) -> u64 {
    (position | LOW) + 1
}

/// The step from one position to a later or equal one. It is odd if it counts calls, and even if it is a difference.
pub const fn step(from: u64, to: u64) -> u64 {
    let calls = (to >> LOW_BITS) - (from >> LOW_BITS);
    if to & LOW < SHORT { (calls * SHORT + (to & LOW)) << 1 | 1 } else { (to - from) << 1 }
}

/// Reverses [`step`]. A damaged step gives a wrong position, and no overflow.
pub const fn advance(from: u64, step: u64) -> u64 {
    let half = step >> 1;
    if step & 1 == 1 {
        (from & !LOW).wrapping_add((half / SHORT) << LOW_BITS) | (half % SHORT)
    } else {
        from.wrapping_add(half)
    }
}

/// The latest operations of other threads that a thread is known to come after. Threads may displace each other.
#[derive(Clone, Debug)]
pub struct Known([(u32, u64); 128]);

impl Default for Known {
    fn default() -> Self {
        Self([(0, 0); _])
    }
}

impl Known {
    /// The position for `thread`; 0 if none is known.
    #[inline]
    pub fn of(&self, thread: u32) -> u64 {
        let (owner, position) = self.0[thread as usize % self.0.len()];
        if owner == thread { position } else { 0 }
    }

    /// Sets the position for `thread`.
    pub fn set(&mut self, thread: u32, position: u64) {
        self.0[thread as usize % self.0.len()] = (thread, position);
    }
}

#[cfg(test)]
mod tests {
    use super::{Known, advance, next_call, step};

    #[test]
    fn steps_lead_from_each_position_to_each_later_one() {
        let positions = [0, 1, 7, next_call(7), next_call(7) + 3, next_call(7) + 8, next_call(next_call(0)), 1 << 60];
        for (index, &from) in positions.iter().enumerate() {
            for &to in &positions[index..] {
                assert_eq!(advance(from, step(from, to)), to);
            }
        }
        assert_eq!([step(7, 9), step(7, next_call(7))], [4, 17]);
    }

    #[test]
    fn a_displaced_thread_is_unknown() {
        let mut known = Known::default();
        known.set(1, 5);
        known.set(129, 6);
        assert_eq!([known.of(1), known.of(129)], [0, 6]);
    }
}
