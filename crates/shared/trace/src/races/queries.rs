//! The questions that the race detector asks the launcher about instructions. Only the launcher can read debug
//! information and source.
//!
//! Each connection to the Unix socket [`SOCKET`] in the races folder carries one query: [`HEADER_WORDS`] words, followed
//! by the zero-terminated path of a file. The words are the kind of query, an address, and the start, end and file offset
//! of the mapping that holds it. The answer is a list of [packed](Meaning::pack) words, which ends with [`END`] or
//! [`NO_LINES`].

/// The name of the socket.
pub const SOCKET: &str = "queries";
/// The number of words before the path.
pub const HEADER_WORDS: usize = 5;
/// Asks for the meaning of the instruction at the address.
pub const INSTRUCTION: u64 = 0;
/// Asks for the atomic moves in the [`CHUNK_BYTES`] from the address on: the stores, and the loads from the stack.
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

impl Meaning {
    /// The meaning and the address of its instruction in one word.
    pub const fn pack(self, instruction: u64) -> u64 {
        instruction << 2 | self as u64
    }

    /// The inverse of [`Self::pack`].
    pub const fn unpack(word: u64) -> (u64, Self) {
        (word >> 2, [Self::Ordering, Self::Relaxed, Self::Plain, Self::Unsourced][word as usize & 3])
    }
}
