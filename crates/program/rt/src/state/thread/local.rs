//! Per-thread state of code that [`Thread`] does not know, such as an observer in another crate.
//!
//! The memory comes from the arena and stays with the thread state when that is reused. The global allocator would not
//! do: translated code must not hold its lock, because the translator's tools allocate.

use super::Thread;
use crate::state::arena;
use core::cell::Cell;
use core::marker::PhantomData;
use core::ptr::null_mut;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Slot 0 stays empty, so that a [`Local`] without a slot needs no test of its own.
const SLOTS: usize = 8;

#[derive(Clone, Debug, Default)]
struct Slot {
    /// `memory` if that holds a value, or null.
    value: Cell<*mut u8>,
    memory: Cell<*mut u8>,
    drop: Cell<Option<unsafe fn(*mut u8)>>,
}

/// One thread's values of all [`Local`]s.
#[derive(Clone, Debug, Default)]
pub(super) struct Locals([Slot; SLOTS]);

impl Locals {
    /// Drops the values.
    ///
    /// # Safety
    /// No reference to one may be left.
    pub(super) unsafe fn clear(&self) {
        for slot in &self.0 {
            if let Some(drop) = slot.drop.take() {
                // SAFETY: the function was stored together with a value of its type.
                unsafe { drop(slot.value.take()) };
            }
        }
    }
}

/// A static that has a value of its own for each thread.
#[derive(Debug)]
pub struct Local<T> {
    slot: AtomicUsize,
    create: fn(&Thread) -> T,
    /// The type must be invariant, because the values are cells.
    invariant: PhantomData<fn(T)>,
}

impl<T: 'static> Local<T> {
    /// `create` makes a thread's value at its first use.
    pub const fn new(create: fn(&Thread) -> T) -> Self {
        Self { slot: AtomicUsize::new(0), create, invariant: PhantomData }
    }

    /// The value of `thread`, if it has one.
    #[inline(always)]
    pub fn existing<'a>(&self, thread: &'a Thread) -> Option<&'a T> {
        // SAFETY: only this static writes the slot, and the value lives as long as the thread's state.
        unsafe { self.slot_of(thread).value.get().cast::<T>().as_ref() }
    }

    /// The value of `thread`.
    #[inline(always)]
    pub fn of<'a>(&'static self, thread: &'a Thread) -> &'a T {
        self.existing(thread).unwrap_or_else(|| self.initialise(thread))
    }

    /// Makes the next use create a new value. The old one is leaked, so references to it stay valid.
    pub fn abandon(&self, thread: &Thread) {
        let slot = self.slot_of(thread);
        slot.value.set(null_mut());
        slot.memory.set(null_mut());
        slot.drop.set(None);
    }

    #[inline(always)]
    fn slot_of<'a>(&self, thread: &'a Thread) -> &'a Slot {
        &thread.locals.0[self.slot.load(Relaxed) % SLOTS]
    }

    #[cold]
    #[inline(never)]
    fn initialise<'a>(&'static self, thread: &'a Thread) -> &'a T {
        const { assert!(align_of::<T>() <= align_of::<Thread>()) };
        self.claim_slot();
        let value = (self.create)(thread);
        let slot = self.slot_of(thread);
        assert!(slot.value.get().is_null(), "a local is not used while it is created");
        if slot.memory.get().is_null() {
            slot.memory.set(arena::allocate(size_of::<T>()).expect("there is memory for a thread's state"));
        }
        let memory = slot.memory.get().cast::<T>();
        // SAFETY: the memory was allocated for this type, and holds no value.
        unsafe { memory.write(value) };
        slot.value.set(memory.cast());
        // SAFETY: `clear` passes the value that has just been stored.
        slot.drop.set(Some(|value| unsafe { value.cast::<T>().drop_in_place() }));
        // SAFETY: as in `existing`.
        unsafe { &*memory }
    }

    /// Takes the first slot that no other static has. Threads that do so at once find the same one.
    fn claim_slot(&'static self) {
        static OWNERS: [AtomicUsize; SLOTS] = [const { AtomicUsize::new(0) }; _];
        let address = core::ptr::from_ref(self).addr();
        let claim = |&slot: &usize| match OWNERS[slot].compare_exchange(0, address, Relaxed, Relaxed) {
            Ok(_) => true,
            Err(owner) => owner == address,
        };
        self.slot.store((1..SLOTS).find(claim).expect("there is a slot for each local"), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::{Cell, Local};
    use crate::state::thread;
    use alloc::rc::Rc;

    static COUNT: Local<Cell<u32>> = Local::new(|thread| Cell::new(thread.index.get()));
    static HELD: Local<Rc<()>> = Local::new(|_| Rc::new(()));

    #[test]
    fn each_thread_has_its_own_value_until_its_state_is_freed() {
        // SAFETY: the states are new, and are never freed.
        let [first, second] = [1, 2].map(|index| unsafe { &*thread::allocate(index, 0, 0).unwrap() });
        assert!(COUNT.existing(first).is_none());
        let old = COUNT.of(first);
        old.set(10);
        assert_eq!([COUNT.of(first).get(), COUNT.of(second).get()], [10, 2]);
        COUNT.abandon(first);
        assert_eq!([COUNT.of(first).get(), old.get()], [1, 10]);

        let held = Rc::downgrade(HELD.of(second));
        // SAFETY: no reference to a value of this state is left.
        unsafe { second.locals.clear() };
        assert!(held.upgrade().is_none() && COUNT.existing(second).is_none());
    }
}
