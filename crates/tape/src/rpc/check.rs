//! The records that hold checksums of requests and replies.
//!
//! They have fixed sizes, and the writer overwrites their fields as messages pass. A checksum thus needs neither a tag
//! nor the number of its request, and is up to date when the process is killed. Each field is one byte or one
//! little-endian word of 8 bytes, so a kill cannot tear it.
//!
//! An exchange is a [`super::Record::Admitted`] or a [`super::Record::Answered`]. Exchange `n` of a tape, from 0 on,
//! has two bodies: its request is body `2 * n`, and its reply is body `2 * n + 1`. Arrays have the same order.

/// A record with checksums.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// From here on, [`Check::Bodies`] directly follows each exchange. It stands nowhere else.
    Begin,
    /// The short checksums of the preceding exchange; 0 for a body that has not reached its regular end.
    Bodies([u8; 2]),
    /// The totals of all exchanges that have the method of the preceding one.
    Totals([Total; 2]),
    /// How far the body with this number has come. Once that body has a short checksum, this record means nothing, and
    /// the writer reuses it.
    Open(u64, Prefix),
}

/// The first messages of a body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Prefix {
    /// How many they are.
    pub messages: u32,
    /// Their checksum.
    pub content: u32,
}

/// Wrapping sums over the bodies that have a short checksum. They show what eight bits have missed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Total {
    /// The number of bodies. It is one too low if the process was killed before it had added the last one.
    pub bodies: u16,
    /// The sum of checksums that depend on the order of map entries.
    pub order: u16,
    /// The sum of checksums that do not.
    pub content: u32,
}

impl Prefix {
    /// The field on the tape.
    pub fn to_word(self) -> u64 {
        u64::from(self.messages) | u64::from(self.content) << 32
    }

    /// The inverse of [`Prefix::to_word`].
    pub fn from_word(word: u64) -> Self {
        Self { messages: word as u32, content: (word >> 32) as u32 }
    }
}

impl Total {
    /// The field on the tape.
    pub fn to_word(self) -> u64 {
        u64::from(self.bodies) | u64::from(self.order) << 16 | u64::from(self.content) << 32
    }

    /// The inverse of [`Total::to_word`].
    pub fn from_word(word: u64) -> Self {
        Self { bodies: word as u16, order: (word >> 16) as u16, content: (word >> 32) as u32 }
    }
}
