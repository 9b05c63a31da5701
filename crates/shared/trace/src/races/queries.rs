//! The questions that the race detector asks the launcher about instructions. Only the launcher can read debug
//! information and source.
//!
//! Each connection to the Unix socket [`SOCKET`] in the races folder carries one query: [`HEADER_WORDS`] words, followed
//! by the zero-terminated path of a file. The words are the kind of query, an address, and the start, end and file offset
//! of the mapping that holds it. The answer is a list of [packed](Answer::pack) words, which ends with [`END`] or
//! [`NO_LINES`].

/// The name of the socket.
pub const SOCKET: &str = "queries";
/// The number of words before the path.
pub const HEADER_WORDS: usize = 5;
/// Asks for the meaning of the instruction at the address.
pub const INSTRUCTION: u64 = 0;
/// Asks for the atomic moves in the [`CHUNK_BYTES`] from the address on: the stores, the loads from the stack, and
/// the loads that begin a loop of compare-and-swap.
pub const ATOMIC_MOVES: u64 = 1;
/// The size and alignment of the code that one such query covers.
pub const CHUNK_BYTES: u64 = 4096;
/// Asks for the meaning of the call of libatomic whose last byte is at the address.
pub const ATOMIC_CALL: u64 = 2;
/// The last word of an answer.
pub const END: u64 = 0;
/// The last word if the file has no line information, so that further queries are pointless.
pub const NO_LINES: u64 = 1;

/// What an instruction's access means in the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meaning {
    /// It is atomic and orders other accesses, or nothing says otherwise.
    Ordering,
    /// It is atomic and orders nothing.
    Relaxed,
    /// It is not atomic.
    Plain,
    /// Its source would decide, but is missing or has changed.
    Unsourced,
}

/// What else the launcher knows of an instruction: a set of the constants below.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Traits(u8);

impl Traits {
    /// The empty set.
    pub const NONE: Self = Self(0);
    /// A load that is certainly not atomic.
    pub const PLAIN_LOAD: Self = Self(1);
    /// A load of which neither debug information nor source says whether it is atomic.
    pub const UNKNOWN_LOAD: Self = Self(2);
    /// It is part of an atomic write to a variable without an atomic type, which other code may load plainly.
    pub const ON_PLAIN_TYPE: Self = Self(4);
    /// A locked instruction that the program means as a store.
    pub const ONLY_STORES: Self = Self(8);
    /// A read-modify-write whose memory order is `acquire`.
    pub const ONLY_ACQUIRES: Self = Self(16);
    /// One whose memory order is `release`.
    pub const ONLY_RELEASES: Self = Self(32);

    /// Whether the set has any of `others`.
    pub const fn has(self, others: Self) -> bool {
        self.0 & others.0 != 0
    }

    /// This set if `holds`, and otherwise the empty one.
    #[must_use]
    pub const fn only_if(self, holds: bool) -> Self {
        if holds { self } else { Self::NONE }
    }
}

impl core::ops::BitOr for Traits {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// What the launcher says about one instruction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    /// Whether it is atomic, and orders.
    pub meaning: Meaning,
    /// The rest.
    pub traits: Traits,
}

impl Answer {
    /// What stands for the answer about code without line information.
    pub const UNKNOWN: Self = Self { meaning: Meaning::Ordering, traits: Traits::UNKNOWN_LOAD };

    /// The answer and the address of its instruction in one word.
    pub const fn pack(self, instruction: u64) -> u64 {
        instruction << 8 | (self.traits.0 as u64) << 2 | self.meaning as u64
    }

    /// The inverse of [`Self::pack`].
    pub const fn unpack(word: u64) -> (u64, Self) {
        let meaning = [Meaning::Ordering, Meaning::Relaxed, Meaning::Plain, Meaning::Unsourced][word as usize & 3];
        (word >> 8, Self { meaning, traits: Traits(word as u8 >> 2) })
    }
}
