//! A thread's tick counter.
//!
//! A tick decrements a word in memory, and the next decrement of the same word has to wait for it. So the budget is
//! divided into *shares*, and a block's address chooses the share that it uses. A thread leaves the cache when a share
//! runs out. The dispatcher then divides the rest of the budget anew, or finds that there is none.

use super::Countdowns;
use crate::context_switch;
use crate::spill_area::{CONTEXT, PROGRESS, VECTORS};
use core::arch::asm;
use core::mem::offset_of;
use core::sync::atomic::{AtomicPtr, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed};

/// The largest budget. A scheduler that wants more renews it at each stop.
pub const BUDGET_MAX: u32 = 1 << 30;
const SHARES: usize = 8;

/// A part of the budget, which is the word's low half. The high half is the share's number of ticks when that part is
/// used up, modulo 2^32. They are one word so that a signal handler never sees only one of them changed.
#[derive(Debug, Default)]
#[repr(transparent)]
struct Share(AtomicU64);

impl Share {
    fn ticks_in(word: u64) -> u32 {
        ((word >> 32) as u32).wrapping_sub(word as u32)
    }

    fn is_overdrawn(&self) -> bool {
        (self.0.load(Relaxed) as u32).cast_signed() < 0
    }

    fn set_budget(&self, budget: u32) {
        self.update(|word| u64::from(Self::ticks_in(word).wrapping_add(budget)) << 32 | u64::from(budget));
    }

    /// Changes the word without losing a tick of a signal handler. Other threads make none here, so it needs no lock.
    fn update(&self, change: impl Fn(u64) -> u64) {
        loop {
            let old = self.0.load(Relaxed);
            let found: u64;
            // SAFETY: the word is valid and aligned, so the instruction reads it and writes it in one piece each.
            unsafe {
                asm!("cmpxchg [{}], {}", in(reg) self.0.as_ptr(), in(reg) change(old), inout("rax") old => found,
                    options(nostack));
            }
            if found == old {
                return;
            }
        }
    }
}

/// A thread's tick counter. It is part of the spill area, which is never freed.
#[derive(Debug, Default)]
#[repr(C)]
pub struct Progress {
    /// Their budgets add up to at most the ticks that are left until `limit`.
    shares: [Share; SHARES],
    /// The number of the last tick that the thread makes without a stop. It also supplies the upper bits of the count.
    limit: AtomicU64,
    /// After this tick, the thread stops as soon as a share runs out.
    earliest: AtomicU64,
    /// If not 0, the number of the tick at which the thread stops whatever its budget is.
    ceiling: AtomicU64,
    /// For the scheduler's own use.
    pub owner: AtomicUsize,
    /// Null, or a futex word that is incremented when a signal interrupts the translator in this thread.
    pub interrupt: AtomicPtr<AtomicU32>,
    /// When the thread stops at each point.
    pub countdowns: Countdowns,
}

impl Progress {
    /// The calling thread's counter.
    ///
    /// # Safety
    /// The thread belongs to a translated process and runs natively, as in a [`native`](crate::native) call.
    pub unsafe fn current() -> &'static Self {
        // SAFETY: guaranteed by the caller; spill areas of a translated process are never freed.
        unsafe { &(*context_switch::area()).progress }
    }

    /// The offset of the 32-bit budget that a tick at the program address `address` decrements.
    pub(crate) fn share_offset(address: u64) -> usize {
        offset_of!(Self, shares) + crate::cache::hash(address, SHARES) * size_of::<Share>()
    }

    /// The number of ticks so far.
    #[inline(always)]
    pub fn ticks(&self) -> u64 {
        let low = self.shares.iter().fold(0u32, |sum, share| sum.wrapping_add(Share::ticks_in(share.0.load(Relaxed))));
        let limit = self.limit.load(Relaxed);
        limit.wrapping_add_signed(low.wrapping_sub(limit as u32).cast_signed().into())
    }

    /// The number of ticks that the thread may still make without stopping.
    #[inline]
    pub fn budget(&self) -> u32 {
        self.limit.load(Relaxed).saturating_sub(self.ticks()) as u32
    }

    /// Makes the thread stop at the tick that follows `budget` further ones, or after [`BUDGET_MAX`] of them. Every stop
    /// must call this.
    pub fn allow(&self, budget: u64) {
        self.allow_between(budget, budget);
    }

    /// Like [`Self::allow`] with a budget from `least` to `most`. An exact stop takes about twenty trips through the
    /// dispatcher, and one that may be a few times later only takes one.
    pub fn allow_between(&self, least: u64, most: u64) {
        let now = self.ticks();
        let below_ceiling = self.ceiling.load(Relaxed).wrapping_sub(1).saturating_sub(now);
        let budget = most.min(below_ceiling).min(BUDGET_MAX.into());
        let before = self.limit.load(Relaxed);
        self.earliest.store(now + least.min(budget), Relaxed);
        self.limit.store(now + budget, Relaxed);
        // A scheduler may extend the budget a little at each system call. The shares can stay as they are then.
        if budget == 0 || !(now + budget / 2..=now + budget).contains(&before) {
            self.divide(None);
        }
    }

    /// Divides the budget among the shares. One that is `overdrawn` gets more than half, since it is in most use.
    fn divide(&self, overdrawn: Option<usize>) {
        loop {
            let limit = self.limit.load(Relaxed);
            let budget = self.budget();
            let each = budget / if overdrawn.is_some() { 2 * SHARES as u32 } else { SHARES as u32 };
            let rest = budget - each * (SHARES as u32 - 1);
            for (number, share) in self.shares.iter().enumerate() {
                share.set_budget(if number == overdrawn.unwrap_or(0) { rest } else { each });
            }
            // A signal handler may have asked for a stop meanwhile.
            if self.limit.load(Relaxed) == limit {
                return;
            }
        }
    }

    /// Must follow a tick that may have overdrawn its share, before the thread makes another one.
    pub(crate) fn settle(&self) {
        let Some(overdrawn) = self.shares.iter().position(Share::is_overdrawn) else { return };
        let now = self.ticks();
        if now > self.earliest.load(Relaxed) {
            self.limit.fetch_min(now - 1, Relaxed);
        }
        self.divide(Some(overdrawn));
    }

    /// Makes the thread stop no later than at tick number `tick`, or at every tick if it is past that. This holds for
    /// all later budgets too. It is meant for a debugger, which must not interfere with the scheduler.
    pub fn stop_by(&self, tick: u64) {
        self.ceiling.store(tick.max(1), Relaxed);
        if !self.is_due() {
            self.allow(self.budget().into());
        }
    }

    /// The addresses of the thread's [`Context`](crate::Context) and of its `xsave` image. They hold its registers while
    /// it runs a method of the scheduler.
    pub fn register_addresses(&self) -> [u64; 2] {
        [CONTEXT, VECTORS].map(|offset| (core::ptr::from_ref(self).addr() - PROGRESS + offset) as u64)
    }

    /// Counts one tick.
    pub fn tick(&self) {
        self.shares[0].update(|word| word & !0xFFFF_FFFF | u64::from((word as u32).wrapping_sub(1)));
        self.settle();
    }

    /// Whether a tick has exceeded the budget.
    pub(crate) fn is_due(&self) -> bool {
        self.ticks() > self.limit.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::{BUDGET_MAX, Progress, Relaxed, SHARES};
    use proptest::prelude::*;

    #[test]
    fn the_count_survives_changes_of_the_budget_and_passes_32_bits() {
        let start = u64::from(u32::MAX) - 2;
        let progress = Progress { limit: start.into(), ..Progress::default() };
        progress.shares[3].0.store(start << 32, Relaxed);
        progress.allow(u64::MAX);
        assert_eq!((progress.ticks(), progress.budget()), (start, BUDGET_MAX));
        progress.allow(4);
        for made in 1..=5 {
            assert!(!progress.is_due());
            progress.tick();
            assert_eq!(progress.ticks(), start + made);
        }
        assert!(progress.is_due());
        progress.allow(0);
        assert_eq!((progress.ticks(), progress.is_due()), (start + 5, false));
    }

    #[test]
    fn a_stop_within_a_range_takes_one_overdraft() {
        let progress = Progress::default();
        progress.allow_between(100, 1000);
        while !progress.is_due() {
            progress.tick();
        }
        assert_eq!(progress.ticks(), 1000 / SHARES as u64 + 1);
    }

    proptest! {
        #[test]
        fn the_stop_is_exact_whichever_shares_tick(budget in 0u64..600, used in prop::collection::vec(0..SHARES, 1..20)) {
            let progress = Progress::default();
            progress.allow(budget);
            for (made, &number) in (1..=budget + 1).zip(used.iter().cycle()) {
                let share = &progress.shares[number];
                share.update(|word| word & !0xFFFF_FFFF | u64::from((word as u32).wrapping_sub(1)));
                let has_left_the_cache = share.is_overdrawn();
                progress.settle();
                prop_assert_eq!(progress.ticks(), made);
                prop_assert_eq!(has_left_the_cache && progress.is_due(), made > budget);
            }
        }
    }
}
