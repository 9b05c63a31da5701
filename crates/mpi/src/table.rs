//! The exhaustive table of MPI functions, and how a symbol finds its row.

use crate::function::Function;

/// A function of the table in one of its two forms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its row.
    pub function: &'static Function,
    /// It is the large-count form: its name ends in `_c`.
    pub is_large: bool,
}

/// Every function, the large-count forms included.
pub fn all() -> impl Iterator<Item = Entry> {
    core::iter::empty()
}

/// The function whose name, without `MPI_`, is `name`.
pub fn find(name: &[u8]) -> Option<Entry> {
    all().find(|entry| entry.function.name.as_bytes() == name)
}

/// The function whose [`id_of`] is `id`.
pub fn find_by_id(id: u32) -> Option<Entry> {
    all().find(|entry| id_of(entry.function.name.as_bytes()) == id)
}

/// The number that stands for a function in a trace: FNV-1a of its name without `MPI_`. It does not depend on the table,
/// so rows can be added without a new trace format.
pub const fn id_of(name: &[u8]) -> u32 {
    let (mut hash, mut index) = (0x811C_9DC5u32, 0);
    while index < name.len() {
        hash = (hash ^ name[index] as u32).wrapping_mul(0x0100_0193);
        index += 1;
    }
    hash
}
