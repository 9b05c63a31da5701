//! Orders the calls on each of glibc's arenas.
//!
//! glibc's own locks would not do: it frees small chunks without one, and reads its thresholds without one. So each
//! arena has a lock and a clock here, and a call holds the lock from its event to its end. A call that may change what
//! the arenas share takes all the locks. Threads with different arenas still allocate in parallel.

use super::chunk::{self, ALIGN, IS_MMAPPED, NON_MAIN_ARENA};
use super::{GLIBC, thread_local};
use crate::gate::operation::are_accesses_wanted;
use crate::gate::{record, replay};
use crate::state::control::{self, Mode};
use crate::state::object_clock::{ARENAS, ArenaLock};
use crate::state::thread::{self, Thread};
use crate::{lifecycle, scheduler};
use core::sync::atomic::Ordering::Relaxed;
use relive_order::Kind;
use relive_sys::abi::caller_frame::CallerRegisters;
use relive_sys::interpose::runtime_stack::program_stack_pointer;
use relive_sys::linux::constants::PAGE;

/// The size and alignment of a heap of any arena but the main one (`HEAP_MAX_SIZE`).
pub(in crate::environment::memory) const HEAP_BYTES: usize = 64 << 20;

/// A set of the locks in `ARENAS`. The first is the main arena's, and the other arenas share the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arenas(u32);

/// Whether the thread's calls are events.
#[inline]
pub(super) fn are_ordered(thread: &Thread) -> bool {
    lifecycle::init_fork_child(thread);
    scheduler::has_had_threads() && control::mode() != Mode::Off
}

/// The address to which the allocator's function returns.
#[inline(always)]
fn call_site() -> usize {
    // SAFETY: the thread has left the program's stack there, and has not returned.
    program_stack_pointer().map_or(0, |left| unsafe { CallerRegisters::at(left) }.return_address)
}

impl Arenas {
    /// All arenas, and the state that they share.
    pub const ALL: Self = Self(u32::MAX);
    pub(super) const NONE: Self = Self(0);
    const MAIN: Self = Self(1);

    pub(super) fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// The arena at `address`, or all if there is none: glibc is about to choose one, or the heap is corrupt.
    fn at(address: usize) -> Self {
        if GLIBC.contains(address) {
            Self::MAIN
        } else if address > HEAP_BYTES && address % HEAP_BYTES < PAGE {
            Self(2 << (address / HEAP_BYTES % (ARENAS.len() - 1)))
        } else {
            Self::ALL
        }
    }

    /// The arenas from which the calling thread may get `bytes` bytes.
    #[inline(always)]
    pub(super) fn to_allocate(bytes: usize) -> Self {
        // A request that no heap can hold may well fail, and glibc then tries another arena.
        if bytes >= HEAP_BYTES / 2 || GLIBC.has_huge_heaps.load(Relaxed) {
            return Self::ALL;
        }
        Self::at(thread_local(&GLIBC.thread_arena))
    }

    /// The arenas that freeing `block` may change.
    ///
    /// # Safety
    /// `block` must be an argument of `free` other than null.
    #[inline(always)]
    pub(super) unsafe fn of_block(block: *const u8) -> Self {
        if !block.addr().is_multiple_of(ALIGN) || GLIBC.has_huge_heaps.load(Relaxed) {
            return Self::ALL;
        }
        // SAFETY: guaranteed by the caller.
        let header = unsafe { chunk::header(block) };
        if header & IS_MMAPPED != 0 {
            // Freeing it may raise the threshold for `mmap`.
            Self::ALL
        } else if header & NON_MAIN_ARENA == 0 {
            Self::MAIN
        } else {
            // SAFETY: glibc reads this word too.
            Self::at(unsafe { ((block.addr() & !(HEAP_BYTES - 1)) as *const usize).read() })
        }
    }

    fn each(self) -> impl Iterator<Item = &'static ArenaLock> + Clone {
        let mut rest = self.0;
        core::iter::from_fn(move || {
            let arena = ARENAS.get(rest.trailing_zeros() as usize)?;
            rest &= rest - 1;
            Some(arena)
        })
    }

    fn first(self) -> &'static ArenaLock {
        &ARENAS[self.0.trailing_zeros() as usize]
    }

    /// Takes the locks, as one event. The usual case makes no call, because each return is a table look-up under
    /// translation.
    #[inline(always)]
    pub(super) fn lock(self) {
        if control::mode() == Mode::Replay {
            let objects = self.each().map(|arena| &arena.object);
            if !replay::try_locked_event(Kind::LibcCall, call_site(), objects, || self.try_lock()) {
                self.replay_lock();
            }
            return;
        }
        let mut clock = 0;
        for arena in self.each() {
            // Like glibc, this does not spin. Spinning threads take turns call by call, and a replay repeats each hand-over.
            core::mem::forget(arena.lock.try_lock().unwrap_or_else(|| arena.lock.lock_without_spinning()));
            clock = clock.max(arena.object.clock.load(Relaxed));
        }
        if self.0.is_power_of_two() {
            record::track(&self.first().object);
        } else {
            self.each().for_each(|arena| record::set_last_thread(&arena.object));
        }
        record::after_no_signals(clock, Kind::LibcCall);
    }

    /// In a replay, takes all the locks if they are free, and otherwise none.
    #[inline(always)]
    fn try_lock(self) -> bool {
        let inside = &thread::current().malloc.inside;
        // No signal handler may run while the thread has a lock.
        inside.set(Some(Self::NONE));
        let mut rest = self;
        while rest != Self::NONE {
            let Some(guard) = rest.first().lock.try_lock() else {
                Self(self.0 ^ rest.0).unlock();
                inside.set(None);
                return false;
            };
            core::mem::forget(guard);
            rest.0 &= rest.0 - 1;
        }
        true
    }

    #[inline(never)]
    fn replay_lock(self) {
        let pc = call_site();
        let first = self.first();
        let is_single = self.0.is_power_of_two();
        if is_single && !are_accesses_wanted() {
            replay::enter_tracked(Kind::LibcCall, pc, &first.object);
        } else {
            replay::enter_independent(Kind::LibcCall, pc);
        }
        // No signal handler may run from here on.
        thread::current().malloc.inside.set(Some(Self::NONE));
        // The previous call has taken its event, but may still be running.
        replay::after_last_holder(|| self.each().for_each(|arena| core::mem::forget(arena.lock.lock())));
        if is_single {
            return replay::leave(Kind::LibcCall, &[&first.object], false);
        }
        let mut objects = [&first.object; u32::BITS as usize];
        for (object, arena) in objects.iter_mut().zip(self.each()) {
            *object = &arena.object;
        }
        replay::leave(Kind::LibcCall, &objects[..self.0.count_ones() as usize], false);
    }

    /// Releases the locks. The next call comes after the events that this one has taken, such as those of `mmap`.
    #[inline(always)]
    pub(super) fn unlock(self) {
        let clock = (control::mode() == Mode::Record).then(|| thread::current().clock_base());
        for arena in self.each() {
            if let Some(clock) = clock {
                arena.object.clock.store(clock.max(arena.object.clock.load(Relaxed)), Relaxed);
            }
            // SAFETY: the calling thread took the lock in `lock`.
            unsafe { arena.lock.unlock() };
        }
    }
}
