//! Finds thread-local variables for gdb's `qGetTLSAddr` packet, which the `gdbstub` crate does not know.
//!
//! A thread's dynamic thread vector has the address of each module's block (Drepper, *ELF Handling For Thread-Local
//! Storage*, section 3). libc exports where a `struct link_map` holds the module's number.

use object::{Object, ObjectSection, ObjectSymbol};
use relive_checkpoints::memory::Memory;
use relive_debuginfo::names::ElfBytes;
use std::path::Path;

/// The size of an entry of the vector. The entry before the first holds their number.
const ENTRY_BYTES: u64 = 16;
/// The address of a block that the thread has not used yet.
const UNALLOCATED: u64 = u64::MAX;

/// The arguments of the packet.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Query {
    /// gdb's id of the thread.
    pub(super) tid: u32,
    offset: u64,
    link_map: u64,
}

impl Query {
    /// Parses a packet's body. Returns `None` for any other kind.
    pub(super) fn parse(body: &str) -> Option<Self> {
        let arguments = body.strip_prefix("qGetTLSAddr:")?;
        let mut numbers = arguments.split(',').map(|text| u64::from_str_radix(text.rsplit('.').next()?, 16).ok());
        Some(Self { tid: numbers.next()??.try_into().ok()?, offset: numbers.next()??, link_map: numbers.next()?? })
    }

    /// The variable's address in the thread with the thread pointer `fs_base`.
    pub(super) fn address(&self, memory: &Memory, fs_base: u64) -> Option<u64> {
        let [module] =
            memory.words(self.link_map.checked_add(module_number_offset(memory.file_named("libc.so")?)?)?)?;
        let [_, vector] = memory.words(fs_base)?;
        let [count] = memory.words(vector.checked_sub(ENTRY_BYTES)?)?;
        if !(1..=count).contains(&module) {
            return None;
        }
        let entry = module.checked_mul(ENTRY_BYTES)?;
        let [block] = memory.words(vector.checked_add(entry)?)?;
        if block == 0 || block == UNALLOCATED { None } else { block.checked_add(self.offset) }
    }
}

/// The offset of `l_tls_modid`. It is the last of three 32-bit numbers that describe the field to `libthread_db`.
fn module_number_offset(libc: &Path) -> Option<u64> {
    let bytes = std::fs::read(libc).ok()?;
    let file = ElfBytes::parse(&*bytes).ok()?;
    let symbol = file.dynamic_symbols().find(|symbol| symbol.name() == Ok("_thread_db_link_map_l_tls_modid"))?;
    let offset = file.section_by_index(symbol.section_index()?).ok()?.data_range(symbol.address() + 8, 4).ok()??;
    Some(u32::from_le_bytes(offset.try_into().ok()?).into())
}

#[cfg(test)]
mod tests {
    use super::Query;

    #[test]
    fn a_query_has_three_numbers_and_may_name_the_process() {
        let expected = Some(Query { tid: 0x1A, offset: 0x10, link_map: 0x7F00 });
        assert_eq!(Query::parse("qGetTLSAddr:p1.1a,10,7f00"), expected);
        assert_eq!(Query::parse("qGetTLSAddr:1a,10,7f00"), expected);
        for other in ["g", "qGetTLSAddr:1,2", "qGetTLSAddr:1,2,x", "qGetTLSAddr:100000000,2,3"] {
            assert_eq!(Query::parse(other), None, "{other}");
        }
    }
}
