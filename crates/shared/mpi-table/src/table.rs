//! The exhaustive table of MPI functions, and how a symbol finds its row.
//!
//! The rows are in one module per group of chapters of the standard. A row lists the request that its function creates
//! as an [`Output::Handle`](crate::Output::Handle). An output that is sized by the old value of another, such as a
//! string by its capacity, comes before that one; a string that depends on a flag comes after the flag.

mod collective;
mod communicator;
mod datatype;
mod environment;
mod extension;
mod file;
mod internal;
mod language;
mod one_sided;
mod point_to_point;
mod row;
mod tools;
mod topology;

use crate::function::{Class, Function, Start};
use core::fmt::{self, Display, Formatter};

/// The standard functions, followed by the extensions and the libraries' internal functions.
static CHAPTERS: [&[Function]; STANDARD_CHAPTERS + 2] = [
    point_to_point::ROWS,
    collective::ROWS,
    datatype::ROWS,
    communicator::ROWS,
    topology::ROWS,
    environment::ROWS,
    one_sided::ROWS,
    file::ROWS,
    tools::ROWS,
    language::ROWS,
    extension::ROWS,
    internal::ROWS,
];
const STANDARD_CHAPTERS: usize = 10;
const LARGE_SUFFIX: &str = "_c";

/// A function of the table in one of its two forms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its row.
    pub function: &'static Function,
    /// It is the large-count form: its name ends in `_c`. This holds also if the form has a row of its own.
    pub is_large: bool,
}

impl Entry {
    /// The entry that has exactly the name of the row.
    const fn of(function: &'static Function) -> Self {
        Self { function, is_large: matches!(function.name.as_bytes(), [.., b'_', b'c']) }
    }

    /// What follows the name of the row in the name of the function.
    const fn suffix(self) -> &'static str {
        if self.is_large && self.function.has_large_form { LARGE_SUFFIX } else { "" }
    }

    /// The [`id_of`] its name, `_c` included.
    pub const fn id(self) -> u32 {
        continue_hash(id_of(self.function.name.as_bytes()), self.suffix().as_bytes())
    }

    fn is_named(self, name: &[u8]) -> bool {
        name.strip_prefix(self.function.name.as_bytes()) == Some(self.suffix().as_bytes())
    }
}

/// The C name, such as `MPI_Recv_c` or `MPIX_Query_cuda_support`.
impl Display for Entry {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        let prefix = if internal::ROWS.contains(self.function) {
            ""
        } else if extensions().any(|entry| entry == *self) {
            "MPIX_"
        } else {
            "MPI_"
        };
        write!(formatter, "{prefix}{}{}", self.function.name, self.suffix())
    }
}

/// Every `MPI_` function, the large-count forms included.
pub fn all() -> impl Iterator<Item = Entry> {
    CHAPTERS[..STANDARD_CHAPTERS].iter().copied().flatten().flat_map(|function| {
        let large = function.has_large_form.then_some(Entry { function, is_large: true });
        core::iter::once(Entry::of(function)).chain(large)
    })
}

/// The `MPIX_` functions that have rows of their own.
pub fn extensions() -> impl Iterator<Item = Entry> {
    CHAPTERS[STANDARD_CHAPTERS].iter().map(Entry::of)
}

/// The function whose name, without `MPI_`, is `name`.
pub fn find(name: &[u8]) -> Option<Entry> {
    let slot = slot_of(id_of(name)).filter(|slot| usize::from(slot.chapter) < STANDARD_CHAPTERS)?;
    Some(slot.entry()).filter(|entry| entry.is_named(name))
}

/// The extension whose name, without `MPIX_`, is `name`, unless it is refused.
///
/// Open MPI 4 has the persistent collectives as extensions; their entries are those of the standard functions.
pub fn find_extension(name: &[u8]) -> Option<Entry> {
    let is_persistent_collective = |entry: &Entry| {
        matches!(entry.function.class, Class::Request { start: Start::Persistent, .. })
            && collective::ROWS.contains(entry.function)
    };
    extensions().find(|entry| entry.is_named(name)).or_else(|| find(name).filter(is_persistent_collective))
}

/// The internal function with this `symbol`, which a library's Fortran binding calls.
pub fn find_internal(symbol: &[u8]) -> Option<Entry> {
    let slot = slot_of(id_of(symbol)).filter(|slot| usize::from(slot.chapter) > STANDARD_CHAPTERS)?;
    Some(slot.entry()).filter(|entry| entry.is_named(symbol))
}

/// The function or extension whose [`Entry::id`] is `id`.
pub fn find_by_id(id: u32) -> Option<Entry> {
    slot_of(id).map(Slot::entry)
}

/// The number that stands for a function in a trace: FNV-1a of its name without `MPI_`. It does not depend on the
/// table, so rows can be added without a new trace format.
pub const fn id_of(name: &[u8]) -> u32 {
    continue_hash(0x811C_9DC5, name)
}

const fn continue_hash(mut hash: u32, bytes: &[u8]) -> u32 {
    let mut index = 0;
    while index < bytes.len() {
        hash = (hash ^ bytes[index] as u32).wrapping_mul(0x0100_0193);
        index += 1;
    }
    hash
}

/// An entry in [`INDEX`]. It holds no pointer, so the index needs no relocations when a process starts.
#[derive(Clone, Copy)]
struct Slot {
    id: u32,
    chapter: u8,
    row: u8,
    is_large: bool,
}

impl Slot {
    fn entry(self) -> Entry {
        Entry { function: &CHAPTERS[usize::from(self.chapter)][usize::from(self.row)], is_large: self.is_large }
    }
}

/// Between two and three times the number of entries, so that searches are short.
const SLOTS: usize = 2048;
type Index = [Option<Slot>; SLOTS];

/// A hash table by id with linear probing, built by the compiler.
static INDEX: Index = build_index();

fn slot_of(id: u32) -> Option<Slot> {
    INDEX[position_of(&INDEX, id)]
}

/// The position of the slot with this id, or of the free slot where it belongs.
const fn position_of(index: &Index, id: u32) -> usize {
    let mut position = id as usize % SLOTS;
    while matches!(index[position], Some(slot) if slot.id != id) {
        position = (position + 1) % SLOTS;
    }
    position
}

const fn build_index() -> Index {
    let mut index = [None; SLOTS];
    let mut chapter = 0;
    while chapter < CHAPTERS.len() {
        let mut row = 0;
        while row < CHAPTERS[chapter].len() {
            let function = &CHAPTERS[chapter][row];
            insert(&mut index, Entry::of(function), chapter, row);
            if function.has_large_form {
                insert(&mut index, Entry { function, is_large: true }, chapter, row);
            }
            row += 1;
        }
        chapter += 1;
    }
    index
}

const fn insert(index: &mut Index, entry: Entry, chapter: usize, row: usize) {
    let id = entry.id();
    let position = position_of(index, id);
    assert!(index[position].is_none(), "two MPI functions have the same id");
    assert!(row <= u8::MAX as usize, "a chapter has too many rows");
    index[position] = Some(Slot { id, chapter: chapter as u8, row: row as u8, is_large: entry.is_large });
}
