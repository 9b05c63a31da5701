//! The records of a thread tape, one for each event.
//!
//! A record starts with a number whose low three bits are its tag. As in the paper, it does not say which object was
//! accessed: the replayed program knows that.
//!
//! ```text
//! 0  version << 3              read
//! 1  version << 3              write of a version that had no readers
//! 2  version << 3, readers     write
//! 3  index << 3, then 0 to 2   successful poll
//! 4  length << 3, number       value of at most 8 bytes
//! 5  length << 3, bytes        longer value
//! ```

use crate::{Malformed, take, varint};
use core::fmt;

const READ: u64 = 0;
const UNREAD_WRITE: u64 = 1;
const WRITE: u64 = 2;
const POLL: u64 = 3;
const SHORT_VALUE: u64 = 4;
const LONG_VALUE: u64 = 5;

/// No record is longer, not counting the bytes of a long value.
pub const BYTES_MAX: usize = 30;

/// An access to a shared object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access {
    /// The version that the thread found.
    pub version: u64,
    /// For a write, how often that version had been read. `None` for a read.
    pub readers: Option<u64>,
    /// For a polling entry, the index of the object that was ready.
    pub polled: Option<u64>,
}

/// The bytes of an observed value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    /// The first bytes of the array, this many.
    Short([u8; 8], usize),
    /// More than eight bytes.
    Long(&'a [u8]),
}

impl<'a> Value<'a> {
    /// The value with these bytes.
    pub fn new(bytes: &'a [u8]) -> Self {
        let mut short = [0; 8];
        let Some(start) = short.get_mut(..bytes.len()) else { return Self::Long(bytes) };
        start.copy_from_slice(bytes);
        Self::Short(short, bytes.len())
    }

    /// Its bytes.
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Short(bytes, length) => &bytes[..*length],
            Self::Long(bytes) => bytes,
        }
    }
}

/// One event of a thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Record<'a> {
    /// It entered a shared object.
    Access(Access),
    /// It observed or chose a value.
    Value(Value<'a>),
}

impl<'a> Record<'a> {
    /// Passes the record's bytes to `put`.
    #[inline]
    pub fn encode(&self, mut put: impl FnMut(u8)) {
        let mut number = |number| varint::write(number, &mut put);
        match *self {
            Self::Access(Access { version, readers, polled }) => {
                if let Some(index) = polled {
                    number(index << 3 | POLL);
                }
                match readers {
                    None => number(version << 3 | READ),
                    Some(0) => number(version << 3 | UNREAD_WRITE),
                    Some(readers) => [version << 3 | WRITE, readers].into_iter().for_each(number),
                }
            }
            Self::Value(Value::Short(bytes, length)) => {
                [(length as u64) << 3 | SHORT_VALUE, u64::from_le_bytes(bytes)].into_iter().for_each(number);
            }
            Self::Value(Value::Long(bytes)) => {
                number((bytes.len() as u64) << 3 | LONG_VALUE);
                bytes.iter().copied().for_each(put);
            }
        }
    }

    /// Takes a record from the start of `rest`.
    ///
    /// # Errors
    /// [`Malformed`] if there is none.
    #[inline]
    pub fn decode(rest: &mut &'a [u8]) -> Result<Self, Malformed> {
        let mut head = varint::read(rest)?;
        let polled = (head & 7 == POLL).then_some(head >> 3);
        if polled.is_some() {
            head = varint::read(rest)?;
        }
        let access = |readers| Self::Access(Access { version: head >> 3, readers, polled });
        match (head & 7, head >> 3, polled) {
            (READ, ..) => Ok(access(None)),
            (UNREAD_WRITE, ..) => Ok(access(Some(0))),
            (WRITE, ..) => Ok(access(Some(varint::read(rest)?))),
            (SHORT_VALUE, length @ 0..=8, None) => {
                Ok(Self::Value(Value::Short(varint::read(rest)?.to_le_bytes(), length as usize)))
            }
            (LONG_VALUE, length @ 9.., None) => Ok(Self::Value(Value::Long(take(rest, length)?))),
            _ => Err(Malformed),
        }
    }
}

/// The records in `bytes`. Ends after the first error.
pub fn records(mut bytes: &[u8]) -> impl Iterator<Item = Result<Record<'_>, Malformed>> {
    core::iter::from_fn(move || (!bytes.is_empty()).then(|| Record::decode(&mut bytes).inspect_err(|_| bytes = &[])))
}

impl fmt::Display for Record<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Access(Access { version, readers, polled }) => {
                let poll = if polled.is_some() { "polling " } else { "" };
                write!(out, "a {poll}{} of version {version}", if readers.is_some() { "write" } else { "read" })
            }
            Self::Value(value) => write!(out, "a value of {} bytes", value.bytes().len()),
        }
    }
}
