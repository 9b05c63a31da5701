//! Recognises two kinds of plain store that need a treatment of their own.

use crate::hooks::word_at;
use crate::{Access, access_tool};
use alloc::collections::BTreeMap;
use relive_accesses::update::{UPDATE_BYTES_MAX, load_feeds_store, modifies_memory};
use relive_dbi::read_own_memory;
use relive_happens_before::Touch;

/// The maximum length of an instruction.
const INSTRUCTION_BYTES_MAX: usize = 15;

/// Which stores complete a read-modify-write, by the address of the preceding load and their own.
#[derive(Default)]
pub(crate) struct Updates(BTreeMap<(u64, u64), bool>);

impl Updates {
    /// True if the store at `store` writes back what it has read itself, or what the instruction at `load` has just read
    /// from the same bytes.
    pub(crate) fn is_update(&mut self, load: Option<u64>, store: u64) -> bool {
        let start = load.filter(|&load| load < store && store - load <= UPDATE_BYTES_MAX).unwrap_or(store);
        *self.0.entry((start, store)).or_insert_with(|| {
            let mut code = [0; UPDATE_BYTES_MAX as usize + INSTRUCTION_BYTES_MAX];
            read_own_memory(start, &mut code);
            let offset = (store - start) as usize;
            modifies_memory(&code[offset..]) || offset > 0 && load_feeds_store(&code, offset)
        })
    }
}

/// The value that the access stores, if it is an aligned word and known.
pub(super) fn stored_word(access: &Access) -> Option<u64> {
    let (address, mut stored) = (access.range.start, [0; 8]);
    let is_word = access.touch == Touch::Write && access.range.end - address == 8 && address.is_multiple_of(8);
    (is_word && access.content.at(address, &mut stored)).then(|| u64::from_le_bytes(stored))
}

/// True if `table` points to a vtable and is already the word at `address`. A C++ destructor begins with such a store,
/// often before it joins a thread that still calls the object's virtual functions.
pub(super) fn keeps_vtable_pointer(address: u64, table: u64) -> bool {
    /// No object is larger than this, so no vtable has a larger offset to the top of its object.
    const OFFSET_MAX: u64 = 1 << 32;
    // The offset and the type come before the functions. An abstract class has 0 for its two destructors.
    let has_function = || (0..3).any(|slot| access_tool::is_in_file(word_at(table + 8 * slot)));
    table.is_multiple_of(8)
        && word_at(address) == table
        && word_at(table - 16).wrapping_neg() < OFFSET_MAX
        && has_function()
}
