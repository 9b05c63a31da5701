//! Finds the thread-local storage of a module.
//!
//! A thread's dynamic thread vector has the address of each module's block (Drepper, *ELF Handling For Thread-Local
//! Storage*, section 3). libc exports where a `struct link_map` holds the module's number.

use crate::auxv::Auxv;
use crate::link_map;
use crate::memory::Memory;
use object::{Object, ObjectSection, ObjectSymbol};
use relive_debuginfo::names::ElfBytes;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The size of an entry of the vector. The entry before the first holds their number.
const ENTRY_BYTES: u64 = 16;
/// The address of a block that the thread has not used yet.
const UNALLOCATED: u64 = u64::MAX;

/// The number of the module whose `struct link_map` is at `link_map`.
pub fn module_number(memory: &Memory, link_map: u64) -> Option<u64> {
    let bytes = std::fs::read(memory.file_named("libc.so")?).ok()?;
    let file = ElfBytes::parse(&*bytes).ok()?;
    // The offset is the last of three 32-bit numbers that describe the field to `libthread_db`.
    let symbol = file.dynamic_symbols().find(|symbol| symbol.name() == Ok("_thread_db_link_map_l_tls_modid"))?;
    let offset = file.section_by_index(symbol.section_index()?).ok()?.data_range(symbol.address() + 8, 4).ok()??;
    let [number] = memory.words(link_map.checked_add(u32::from_le_bytes(offset.try_into().ok()?).into())?)?;
    Some(number)
}

/// The block of that module in the thread with the thread pointer `fs_base`.
pub fn block(memory: &Memory, fs_base: u64, module: u64) -> Option<u64> {
    let [_, vector] = memory.words(fs_base)?;
    let [count] = memory.words(vector.checked_sub(ENTRY_BYTES)?)?;
    if !(1..=count).contains(&module) {
        return None;
    }
    let [block] = memory.words(vector.checked_add(module.checked_mul(ENTRY_BYTES)?)?)?;
    (block != 0 && block != UNALLOCATED).then_some(block)
}

/// Remembers the numbers of the modules that a process has now.
#[derive(Debug, Default)]
pub struct Modules {
    auxv: Auxv,
    by_bias: RefCell<BTreeMap<u64, Option<u64>>>,
}

impl Modules {
    /// For the process with this auxiliary vector.
    pub fn new(auxv: Auxv) -> Self {
        Self { auxv, by_bias: RefCell::default() }
    }

    /// Like [`block`], for the module with this load bias.
    pub(crate) fn block(&self, memory: &Memory, fs_base: u64, bias: u64) -> Option<u64> {
        let number = *self.by_bias.borrow_mut().entry(bias).or_insert_with(|| {
            let entry = link_map::entries(memory, &self.auxv).into_iter().find(|entry| entry.bias == bias)?;
            module_number(memory, entry.address)
        });
        block(memory, fs_base, number?)
    }
}
