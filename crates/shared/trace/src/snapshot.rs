//! The snapshot of an asynchronous signal: the registers and memory that distinguish the interrupted execution of an
//! instruction from its other executions.
//!
//! The recorder writes a snapshot, the launcher determines which parts of it are live, and a replay compares the
//! thread's state with those. A snapshot is a sequence of words, and readers trust no length in it.
//!
//! Frozen: kept for parallel traces, which have no ticks to give a signal its position. It gets fixes only.

use core::sync::atomic::{AtomicU32, AtomicU64};

/// First word of a snapshot.
pub const MAGIC: u64 = u64::from_le_bytes(*b"RLVSTND\x01");
/// Number of general registers, in `ucontext_t` order: r8 to r15, rdi, rsi, rbp, rbx, rdx, rax, rcx, rsp, rip, flags.
pub const REGISTERS: usize = 18;
/// Index of `rbp` among the general registers.
pub const RBP: usize = 10;
/// Index of `rcx`.
pub const RCX: usize = 14;
/// Index of `rdx`.
pub const RDX: usize = 12;
/// Index of `r11`.
pub const R11: usize = 3;
/// Index of `rax`.
pub const RAX: usize = 13;
/// Index of `rdi`.
pub const RDI: usize = 8;
/// Index of `rsi`.
pub const RSI: usize = 9;
/// Index of `rsp`.
pub const RSP: usize = 15;
/// Index of `rip`.
pub const RIP: usize = 16;
/// Index of the flags.
pub const FLAGS: usize = 17;
/// Number of words that hold the lower halves of the vector registers.
pub const VECTORS: usize = 32;
/// Index of the first word of the vector registers.
pub const VECTORS_AT: usize = 1 + REGISTERS;
/// Index of the first word of the memory windows. Each window is an address, a word count, and that many words.
pub const WINDOWS_AT: usize = VECTORS_AT + VECTORS;
/// Maximum number of words in a snapshot.
pub const WORDS_MAX: usize = 8192;

/// A snapshot whose magic and total length have been checked.
#[derive(Clone, Copy, Debug)]
pub struct Snapshot<'a>(&'a [u64]);

/// A range of saved memory: its address, the index of its first word in the snapshot, and its words.
pub type Window<'a> = (u64, usize, &'a [u64]);

impl<'a> Snapshot<'a> {
    /// Wraps `words`; `None` if they are not a snapshot.
    pub fn new(words: &'a [u64]) -> Option<Self> {
        (words.len() >= WINDOWS_AT && words.len() <= WORDS_MAX && words[0] == MAGIC).then_some(Self(words))
    }

    /// A general register.
    pub fn register(&self, index: usize) -> u64 {
        self.0[1 + index]
    }

    /// The vector registers.
    pub fn vectors(&self) -> &'a [u64] {
        &self.0[VECTORS_AT..WINDOWS_AT]
    }

    /// The memory windows. Iteration ends at a window that exceeds the snapshot.
    pub fn windows(&self) -> impl Iterator<Item = Window<'a>> + use<'a> {
        let words = self.0;
        let mut at = WINDOWS_AT;
        core::iter::from_fn(move || {
            let (address, count) = (*words.get(at)?, *words.get(at + 1)?);
            let begin = at + 2;
            let window = words.get(begin..begin.checked_add(usize::try_from(count).ok()?)?)?;
            at = begin + window.len();
            Some((address, begin, window))
        })
    }

    /// The byte offset in the snapshot of the `length` bytes saved from `address`.
    pub fn offset_of(&self, address: u64, length: u64) -> Option<usize> {
        self.windows().find_map(|(start, begin, words)| {
            let from = address.checked_sub(start)?;
            (from.checked_add(length)? <= words.len() as u64 * 8).then_some(begin * 8 + from as usize)
        })
    }

    /// Reads up to eight bytes at a byte offset in the snapshot.
    pub fn bytes(&self, offset: usize, length: usize) -> Option<u64> {
        if !(1..=8).contains(&length) {
            return None;
        }
        let word = |index: usize| self.0.get(index).copied();
        let shift = offset % 8 * 8;
        let low = word(offset / 8)? >> shift;
        let both = if shift > 0 && offset % 8 + length > 8 { low | word(offset / 8 + 1)? << (64 - shift) } else { low };
        Some(both & mask(length))
    }
}

/// A mask of the lowest `length` bytes of a word.
pub fn mask(length: usize) -> u64 {
    if length >= 8 { u64::MAX } else { (1 << (length * 8)) - 1 }
}

/// Values of [`LivenessQuery::query_kind`].
pub mod query_kind {
    /// Which parts of a snapshot are live, and the relocated code for the instructions that the breakpoint overwrites.
    pub const SINGLE_THREADED: u32 = 0;
    /// Which parts are live, and where a jump may start while other threads run anywhere in the code. `stub_addresses`
    /// says whether an instruction may start at the jump's last byte.
    pub const CONCURRENT: u32 = 1;
    /// Relocated copies of instructions.
    pub const COPIES: u32 = 2;
}

/// Values of [`LivenessQuery::state`].
pub mod state {
    /// No query is pending.
    pub const FREE: u32 = 0;
    /// A thread is writing a query.
    pub const TAKEN: u32 = 1;
    /// The query is complete.
    pub const ASKED: u32 = 2;
    /// The launcher has answered.
    pub const ANSWERED: u32 = 3;
}

/// Maximum number of patched code ranges whose original bytes a query passes to the launcher.
pub const PATCHES: usize = 128;
/// Maximum number of instructions that one query relocates.
pub const COPIES: usize = 12;
/// Maximum size of one relocated instruction.
pub const COPIED_BYTES: usize = 40;
/// Maximum size of the relocated code for the instructions that the breakpoint overwrites.
pub const CODE_BYTES: usize = 96;
/// Maximum size of the code that runs before the comparison.
pub const LEAD_BYTES: usize = 64;
/// Maximum number of live memory ranges.
pub const RANGES: usize = 1024;

/// A replayed process's query about the instruction at which a signal was delivered, and the launcher's answer. Only
/// the launcher can analyse machine code.
#[derive(Debug)]
#[repr(C)]
pub struct LivenessQuery {
    /// One of [`state`]. Futex.
    pub state: AtomicU32,
    /// Id of the querying process.
    pub pid: AtomicU32,
    /// Address and word count of the snapshot in that process.
    pub snapshot: [AtomicU64; 2],
    /// The addresses at which `code` and `lead_code` will run.
    pub stub_addresses: [AtomicU64; 2],
    /// One of [`query_kind`].
    pub query_kind: AtomicU32,
    /// Number of queries answered so far.
    pub answered: AtomicU32,
    /// Patched code ranges: address, length and original bytes.
    pub patches: [[AtomicU64; 3]; PATCHES],
    /// Instructions to relocate: the original and the new address of each; 0 in unused entries.
    pub copies: [[AtomicU64; 2]; COPIES],
    /// The bytes of each relocated instruction.
    pub copied: [[AtomicU64; COPIED_BYTES / 8]; COPIES],
    /// The length of each entry of `copied`; 0 if the instruction can't be relocated.
    pub copied_bytes: [AtomicU64; COPIES],
    /// General registers that must be equal (bits 0 to 15), and vector registers (16 to 31).
    pub live: AtomicU64,
    /// Flags that must be equal.
    pub flags: AtomicU64,
    /// Size of the patch window; 1 if only a trap fits, 0 if nothing does.
    pub window_bytes: AtomicU64,
    /// Bytes of `code`.
    pub code_bytes: AtomicU64,
    /// Relocated code for the instructions that the breakpoint overwrites. It jumps back to the instruction after them.
    pub code: [AtomicU64; CODE_BYTES / 8],
    /// How many bytes before the target instruction the patch starts.
    pub lead: AtomicU64,
    /// Bytes of `lead_code`.
    pub lead_bytes: AtomicU64,
    /// Relocated code for the instructions in those bytes. It runs before the comparison.
    pub lead_code: [AtomicU64; LEAD_BYTES / 8],
    /// Used entries of `ranges`.
    pub range_count: AtomicU64,
    /// Memory that must be equal. The first word is the address, the second `length << 32 | offset in the snapshot`.
    pub ranges: [[AtomicU64; 2]; RANGES],
}

#[cfg(test)]
mod tests {
    use super::{MAGIC, RIP, Snapshot, WINDOWS_AT, WORDS_MAX};

    fn words(windows: &[u64]) -> Vec<u64> {
        let mut words = vec![0; WINDOWS_AT];
        words[0] = MAGIC;
        words[1 + RIP] = 77;
        words.extend_from_slice(windows);
        words
    }

    #[test]
    fn windows_are_found_by_address() {
        let words = words(&[0x1000, 2, 0x0807_0605_0403_0201, 0x1817_1615_1413_1211, 0x5000, 1, 9]);
        let snapshot = Snapshot::new(&words).unwrap();
        assert_eq!(snapshot.register(RIP), 77);
        let at = |address, length| snapshot.offset_of(address, length);
        assert_eq!(snapshot.bytes(at(0x1000, 8).unwrap(), 8), Some(0x0807_0605_0403_0201));
        assert_eq!(snapshot.bytes(at(0x1006, 4).unwrap(), 4), Some(0x1211_0807));
        assert_eq!(snapshot.bytes(at(0x5000, 2).unwrap(), 2), Some(9));
        assert_eq!((at(0x100C, 8), at(0xFFF, 1), at(u64::MAX, 8)), (None, None, None));
    }

    #[test]
    fn invalid_lengths_end_the_windows() {
        for window in [&[0x1000][..], &[0x1000, 3, 1, 2], &[0x1000, u64::MAX, 1], &[0x1000, u64::MAX - 60, 1]] {
            assert_eq!(Snapshot::new(&words(window)).unwrap().windows().count(), 0);
        }
        assert!(Snapshot::new(&words(&[])[1..]).is_none());
        assert!(Snapshot::new(&words(&vec![0; WORDS_MAX])).is_none());
        let words = words(&[]);
        let snapshot = Snapshot::new(&words).unwrap();
        assert_eq!(
            (snapshot.bytes(WINDOWS_AT * 8, 1), snapshot.bytes(0, 0), snapshot.bytes(usize::MAX, 8)),
            (None, None, None)
        );
    }
}
