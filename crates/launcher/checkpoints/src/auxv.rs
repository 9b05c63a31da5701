//! The auxiliary vector of a halted process.

use crate::memory::Memory;

/// The key of the address of the program's headers.
pub const AT_PHDR: u64 = 3;
const AT_ENTRY: u64 = 9;
const AT_SYSINFO_EHDR: u64 = 33;
/// A faulty program may have overwritten the end of the vector.
const AUXV_WORDS_MAX: usize = 128;

/// The auxiliary vector at `address`, with its terminating entry. It leaves out the vDSO, which a replay never runs, and
/// which a debugger would look for in its own machine's `/proc`.
pub fn read(memory: &Memory, address: u64) -> Auxv {
    let words = memory.words_up_to(address, AUXV_WORDS_MAX);
    words
        .as_chunks()
        .0
        .iter()
        .copied()
        .take_while(|&[key, _]| key != 0)
        .filter(|&[key, _]| key != AT_SYSINFO_EHDR)
        .chain([[0, 0]])
        .collect()
}

/// An auxiliary vector, as pairs of key and value.
pub type Auxv = Vec<[u64; 2]>;

/// The value of `key` in a list that ends with the key 0.
pub fn value_of(pairs: &[[u64; 2]], key: u64) -> Option<u64> {
    pairs.iter().take_while(|pair| pair[0] != 0).find(|pair| pair[0] == key).map(|pair| pair[1])
}

/// The address of the program's first instruction.
pub fn entry_point(auxv: &[[u64; 2]]) -> Option<u64> {
    value_of(auxv, AT_ENTRY)
}
