//! Says where the buffers of an MPI call lie. Self-contained traces store these bytes, so the encoding is part of the
//! trace format.

use relive_tape::varint;

/// Whose data a [`Region`] holds in a collective operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peers {
    /// The operation says that.
    Implied,
    /// That of the member with this rank in the communicator.
    One(u64),
    /// That of all members in their order, with this many elements for each.
    Each(u64),
}

/// Consecutive elements of one datatype.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Region {
    /// The call reads them; otherwise it writes them.
    pub is_sent: bool,
    /// Whose they are.
    pub peers: Peers,
    /// The address of the first.
    pub address: u64,
    /// Their number.
    pub count: u64,
    /// The number of an [`Item::Datatype`] of the process, or [`BYTES`].
    pub datatype: u64,
}

/// The datatype whose elements are single bytes.
pub const BYTES: u64 = 0;

/// One part of a call's description.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Item {
    /// Defines a datatype. Its blocks follow, in the order in which a message has them, unless they are unknown.
    Datatype {
        /// Its number.
        number: u64,
        /// The distance between two elements.
        extent: i64,
    },
    /// Consecutive bytes of an element.
    Block {
        /// From the element's address.
        offset: i64,
        /// Their number.
        bytes: u64,
    },
    /// A buffer, or a part of one.
    Region(Region),
}

impl Item {
    /// Encodes the item as LEB128 numbers, of which the first says its kind.
    pub fn write(self, put: &mut impl FnMut(u8)) {
        let numbers: &[u64] = match self {
            Self::Datatype { number, extent } => &[0, number, varint::zigzag(extent)],
            Self::Block { offset, bytes } => &[1, varint::zigzag(offset), bytes],
            Self::Region(Region { is_sent, peers, address, count, datatype }) => {
                let peers = match peers {
                    Peers::Implied => 0,
                    Peers::One(rank) => 2 * rank + 1,
                    Peers::Each(count) => 2 * count + 2,
                };
                &[2 + u64::from(is_sent), peers, address, count, datatype]
            }
        };
        for &number in numbers {
            varint::write(number, put);
        }
    }

    /// Takes the first item from `rest`. Returns `None` at the end, and if the bytes are damaged.
    pub fn take(rest: &mut &[u8]) -> Option<Self> {
        let mut next = || varint::read(rest).ok();
        Some(match next()? {
            0 => Self::Datatype { number: next()?, extent: varint::unzigzag(next()?) },
            1 => Self::Block { offset: varint::unzigzag(next()?), bytes: next()? },
            kind @ (2 | 3) => {
                let peers = match next()? {
                    0 => Peers::Implied,
                    odd if odd % 2 == 1 => Peers::One(odd / 2),
                    even => Peers::Each(even / 2 - 1),
                };
                Self::Region(Region { is_sent: kind == 3, peers, address: next()?, count: next()?, datatype: next()? })
            }
            _ => return None,
        })
    }
}
