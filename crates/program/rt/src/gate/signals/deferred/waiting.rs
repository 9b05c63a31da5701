//! The queue of a thread's deferred signals.
//!
//! When a call unblocks a real-time signal, the kernel delivers all queued instances before the call returns. So the
//! queue may have to hold many, and then moves into a mapping of its own.

use super::machine::{Queue, Signal};
use core::mem::MaybeUninit;
use core::ptr::null_mut;
use relive_sys::linux::signal::Info;
use relive_sys::linux::syscall;

const INLINE: usize = 16;
/// The capacity of the mapping. Only touched pages are resident.
const MAPPED: usize = 1 << 16;
const MAPPED_BYTES: usize = MAPPED * size_of::<Info>();

impl Signal for Info {
    fn number(&self) -> u32 {
        self.number as u32
    }
}

/// A ring of signals.
#[derive(Debug)]
pub(super) struct Waiting {
    inline: [MaybeUninit<Info>; INLINE],
    /// Null, or the mapping that stands in for `inline` until the queue is empty again.
    mapped: *mut MaybeUninit<Info>,
    oldest: usize,
    len: usize,
}

impl Waiting {
    pub(super) const EMPTY: Self =
        Self { inline: [MaybeUninit::uninit(); INLINE], mapped: null_mut(), oldest: 0, len: 0 };

    fn slots(&self) -> &[MaybeUninit<Info>] {
        // SAFETY: the queue's own mapping.
        if self.mapped.is_null() { &self.inline } else { unsafe { core::slice::from_raw_parts(self.mapped, MAPPED) } }
    }

    fn slots_mut(&mut self) -> &mut [MaybeUninit<Info>] {
        if self.mapped.is_null() {
            return &mut self.inline;
        }
        // SAFETY: the queue's own mapping.
        unsafe { core::slice::from_raw_parts_mut(self.mapped, MAPPED) }
    }

    /// Moves the full inline ring into a mapping, if there is memory for one.
    fn grow(&mut self) {
        let Ok(address) = usize::try_from(syscall::mmap(MAPPED_BYTES, syscall::MAP_PRIVATE_ANONYMOUS, -1, 0)) else {
            return;
        };
        self.mapped = address as *mut _;
        for index in 0..INLINE {
            let signal = self.inline[(self.oldest + index) % INLINE];
            self.slots_mut()[index] = signal;
        }
        self.oldest = 0;
    }
}

impl Queue for Waiting {
    type Signal = Info;
    const USUAL_MAX: usize = INLINE;

    fn len(&self) -> usize {
        self.len
    }

    fn first(&self) -> Option<Info> {
        if self.len == 0 {
            return None;
        }
        // SAFETY: `push` has written the `len` slots from `oldest` on.
        Some(unsafe { self.slots()[self.oldest].assume_init() })
    }

    fn push(&mut self, signal: Info) -> bool {
        if self.len == INLINE && self.mapped.is_null() {
            self.grow();
        }
        let capacity = self.slots().len();
        if self.len == capacity {
            return false;
        }
        let free = (self.oldest + self.len) % capacity;
        self.slots_mut()[free].write(signal);
        self.len += 1;
        true
    }

    fn pop(&mut self) -> Option<Info> {
        let signal = self.first()?;
        self.oldest = (self.oldest + 1) % self.slots().len();
        self.len -= 1;
        if self.len == 0 && !self.mapped.is_null() {
            // SAFETY: the queue's own mapping, which nothing points to any more.
            unsafe { syscall::munmap(self.mapped.addr(), MAPPED_BYTES) };
            self.mapped = null_mut();
            self.oldest = 0;
        }
        Some(signal)
    }
}

#[cfg(test)]
mod tests {
    use super::{INLINE, Info, MAPPED, Queue, Waiting};

    #[test]
    fn signals_keep_their_order_while_the_ring_wraps_grows_and_shrinks() {
        let mut queue = Waiting::EMPTY;
        for count in [INLINE - 3, INLINE + 1, 2, MAPPED] {
            assert!((0..count).all(|code| queue.push(Info::new(40, code as i32))));
            assert!(count < MAPPED || !queue.push(Info::new(40, -1)));
            let codes: Vec<i32> = core::iter::from_fn(|| queue.pop()).map(|signal| signal.code).collect();
            assert_eq!(codes, (0..count as i32).collect::<Vec<_>>());
            assert!(queue.mapped.is_null());
        }
    }
}
