//! The dynamic loader's list of the program and its libraries.

use crate::auxv::{AT_PHDR, value_of};
use crate::memory::Memory;

/// The offset of the pointer to the file's name in a `struct link_map`.
pub const NAME: u64 = 8;
/// The offset of the two links in a `struct link_map`.
pub const NEXT_AND_PREVIOUS: u64 = 24;
const AT_PHNUM: u64 = 5;
const PT_DYNAMIC: u32 = 2;
const PT_PHDR: u32 = 6;
const DT_DEBUG: u64 = 21;
/// Limits for lists that a faulty program may have overwritten.
const DYNAMIC_WORDS_MAX: usize = 1024;
const LIBRARIES_MAX: usize = 4096;

/// A `struct link_map`.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    /// Its address.
    pub address: u64,
    /// The load bias of its file.
    pub bias: u64,
    /// The address of that file's dynamic section.
    pub dynamic: u64,
}

/// The address of the first `struct link_map`, which is the program's.
fn first_link_map(memory: &Memory, auxv: &[[u64; 2]]) -> Option<u64> {
    let table = value_of(auxv, AT_PHDR)?;
    let headers = memory.words_up_to(table, usize::from(value_of(auxv, AT_PHNUM)? as u16) * 7);
    let address_of = |kind| headers.as_chunks::<7>().0.iter().find(|it| it[0] as u32 == kind).map(|it| it[2]);
    let dynamic = table.wrapping_sub(address_of(PT_PHDR)?).wrapping_add(address_of(PT_DYNAMIC)?);
    let debug = value_of(memory.words_up_to(dynamic, DYNAMIC_WORDS_MAX).as_chunks().0, DT_DEBUG)?;
    memory.words::<2>(debug).map(|[_, first]| first)
}

/// The entries of the list. The first is the program's.
pub fn entries(memory: &Memory, auxv: &[[u64; 2]]) -> Vec<Entry> {
    let read = |address: u64| Some((address, memory.words::<4>(address)?));
    let all = std::iter::successors(first_link_map(memory, auxv).and_then(read), |(_, [.., next])| read(*next));
    all.take(LIBRARIES_MAX).map(|(address, [bias, _, dynamic, _])| Entry { address, bias, dynamic }).collect()
}
