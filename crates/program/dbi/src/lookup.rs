//! A lookup table, through which indirect branches reach their targets.
//!
//! The table has no keys. The low 16 bits of a target select a slot, which leads to a chain of *pads*. A pad is the
//! start of a block. It compares the target with the block's own address, and otherwise goes on to the next pad (see
//! [`crate::stubs`]). The last one goes to the stub that calls the dispatcher.
//!
//! A new pad becomes the first of its chain, because the code that a program reaches early is mostly that of its
//! start-up. All threads share the table, and read it without a lock. A chain changes by one store at a time, and a
//! removed pad keeps its successor, so a thread that is on its way always reaches a pad or the stub.

use crate::arena::{Arena, Array};
use crate::displacement::Displacement;
use crate::stubs::{PAD_COMPARISON, PAD_LINK};

const SLOTS: usize = 1 << 16;
/// The size of a table, and its alignment. Emitted code replaces bits of the table's address with those of the target.
pub(crate) const TABLE_BYTES: usize = SLOTS * size_of::<u64>();

#[derive(Debug)]
pub(crate) struct Table {
    /// The first pad of each chain. The array is empty until [`Self::clear`].
    slots: Array<u64>,
    /// The stub at which every chain ends.
    miss: u64,
}

impl Table {
    /// Allocates a table, without touching its memory.
    pub(crate) fn new(arena: &mut Arena) -> Option<Self> {
        arena.align(TABLE_BYTES)?;
        Some(Self { slots: arena.array(SLOTS)?, miss: 0 })
    }

    pub(crate) fn address(&self) -> u64 {
        self.slots.as_ptr().addr() as u64
    }

    /// Makes every slot lead to the stub `miss`. No thread may be in the cache.
    pub(crate) fn clear(&mut self, miss: u64) {
        self.miss = miss;
        // SAFETY: the table is writable memory, whose contents this does not change.
        unsafe { relive_sys::linux::syscall::prefault(self.address() as usize, TABLE_BYTES) };
        self.slots.fill_up(miss);
    }

    fn first(&self, address: u64) -> u64 {
        self.slots[address as usize % SLOTS]
    }

    fn set_first(&mut self, address: u64, pad: u64) {
        // SAFETY: the slot belongs to this table, and is aligned. The store is volatile because emitted code reads it.
        unsafe { (&raw mut self.slots[address as usize % SLOTS]).write_volatile(pad) };
    }

    /// Adds the pad for the program address `address`.
    ///
    /// # Safety
    /// `pad` is a pad in the cache that is in no chain, and the caller holds the cache lock.
    pub(crate) unsafe fn insert(&mut self, address: u64, pad: u64) {
        // SAFETY: guaranteed by the caller.
        unsafe { Displacement::at(pad + PAD_LINK) }.aim(self.first(address) + PAD_COMPARISON);
        self.set_first(address, pad);
    }

    /// Takes out a pad that [`Self::insert`] has added for `address`.
    pub(crate) fn remove(&mut self, address: u64, pad: u64) {
        let mut before: Option<Displacement> = None;
        let mut current = self.first(address);
        loop {
            assert_ne!(current, self.miss, "a pad that is removed must be in its chain");
            // SAFETY: by the contract of `insert`, a chain consists of pads until it reaches the stub.
            let link = unsafe { Displacement::at(current + PAD_LINK) };
            let next = link.target() - PAD_COMPARISON;
            if current == pad {
                return match before {
                    Some(before) => before.aim(link.target()),
                    None => self.set_first(address, next),
                };
            }
            before = Some(link);
            current = next;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Arena, Displacement, PAD_COMPARISON, PAD_LINK, TABLE_BYTES, Table};
    use std::ptr::NonNull;

    fn chain(table: &Table, address: u64) -> Vec<u64> {
        // SAFETY: the test's pads lie in memory that outlives the table.
        let next = |&pad: &u64| Some(unsafe { Displacement::at(pad + PAD_LINK) }.target() - PAD_COMPARISON);
        std::iter::successors(Some(table.first(address)), next).take_while(|&pad| pad != table.miss).collect()
    }

    #[test]
    fn colliding_addresses_form_a_chain_with_the_newest_first() {
        let mut memory = vec![0u64; 2 * TABLE_BYTES / 8];
        // SAFETY: the memory outlives the table.
        let mut arena = unsafe { Arena::new(NonNull::new(memory.as_mut_ptr().cast()).unwrap(), 2 * TABLE_BYTES) };
        let mut table = Table::new(&mut arena).unwrap();
        let mut code = [[0u64; 4]; 5];
        let [miss, pads @ ..] = code.each_mut().map(|pad| pad.as_mut_ptr() as u64);
        table.clear(miss);
        let colliding = |number: usize| 0xFFFF + ((number as u64) << 16);
        for (number, pad) in pads.into_iter().enumerate() {
            // SAFETY: the pad is aligned and has room for its link.
            unsafe { table.insert(colliding(number), pad) };
        }
        assert_eq!(chain(&table, 0xFFFF), [pads[3], pads[2], pads[1], pads[0]]);
        assert_eq!(chain(&table, 0xFFFE), []);
        for number in [2, 3, 0] {
            table.remove(colliding(number), pads[number]);
        }
        assert_eq!(chain(&table, 0xFFFF), [pads[1]]);
        table.clear(miss);
        assert_eq!(chain(&table, 0xFFFF), []);
    }
}
