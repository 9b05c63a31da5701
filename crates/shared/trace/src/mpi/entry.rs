//! The byte code of an MPI log. `docs/trace-format.md` lists the codes.
//!
//! Entries are stored as differences from earlier ones, so a wildcard receive usually takes one or two bytes. The
//! encoder runs inside the recorded process. The decoder checks every field, because its bytes come from disk.

use super::{Envelope, Signature};
use crate::record::Malformed;
use relive_tape::varint;

/// Most bytes in one [`Entry::Bytes`].
pub const BYTES_MAX: usize = 64;
/// Most bytes of an encoded entry.
pub const ENTRY_BYTES_MAX: usize = BYTES_MAX + 2;
/// How many series of [`Entry::Number`] there are.
pub const SERIES: usize = 16;
/// The series of the time stamp counter.
pub const CYCLES: u8 = 15;

/// Which receive an entry is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Post {
    /// The index of the thread that posted it, if that is not the thread of this log.
    pub owner: Option<u32>,
    /// Its number in that thread, from 0.
    pub number: u64,
}

/// One entry of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry<'a> {
    /// A wildcard receive or probe matched this message. The post is numbered among the thread's wildcard posts.
    Match(Post, Envelope),
    /// A receive was cancelled successfully. The post is numbered among all the thread's non-blocking receives.
    Cancelled(Post),
    /// A run of failed tests.
    Failed {
        /// How many tests of the thread had succeeded before the run.
        passed: u64,
        /// Its length, at least 1.
        count: u64,
    },
    /// The index that a call completed, or the number of indices that follow; `None` for `MPI_UNDEFINED`.
    Index(Option<u32>),
    /// A value that the program read, such as a time.
    Number {
        /// Less than [`SERIES`]; values of one series are stored as differences.
        series: u8,
        /// The value.
        value: i64,
    },
    /// Bytes that the program read, at most [`BYTES_MAX`].
    Bytes(&'a [u8]),
    /// A check at the start of a call: the call, and the hash of all calls up to it.
    Call(Signature, u32),
    /// A check at the end of a call: the hash of all data received up to it.
    Data(u32),
    /// `MPI_Init` returned. An [`Entry::Bytes`] with the library's version follows.
    Init {
        /// The code of the library's `relive_mpi_table::Family`.
        family: u8,
        /// The rank in `MPI_COMM_WORLD`.
        rank: u32,
        /// The size of `MPI_COMM_WORLD`.
        size: u32,
    },
    /// The [position](super::position) of the thread's last OpenMP operation. It takes the last eight bytes of the
    /// entry, which a recording updates in place.
    LastPosition(u64),
    /// An OpenMP operation came after one of another thread.
    After {
        /// The step to the operation from that of the last `After` or `Marked`.
        step: u64,
        /// The index of the other thread.
        thread: u32,
        /// The step to the other thread's operation, from the one that [`super::position::Known`] has for it.
        other_step: u64,
    },
    /// After this step, a compare-and-swap failed or the test of an OpenMP lock succeeded.
    Marked(u64),
    /// In a trace with inputs: after this many events that only order inputs, the thread took one that an order trace
    /// has too.
    Ordered(u64),
    /// In a trace with inputs: a post had this number among those of all threads.
    Posted(u32),
    /// The thread is about to call `MPI_Abort`.
    Abort {
        /// The error code.
        code: i32,
        /// When, in milliseconds since 1970 UTC.
        time_ms: u64,
    },
}

const MATCH_TAG: u8 = 0x40;
const MATCH_POST: u8 = 0x60;
const MATCH_FAR: u8 = 0x80;
const INDEX_SHORT: u8 = 0xA0;
const MATCH: u8 = 0xC0;
const CANCELLED: u8 = 0xC1;
const FAILED: u8 = 0xC2;
const INDEX: u8 = 0xC3;
const BYTES: u8 = 0xC4;
const CALL: u8 = 0xC5;
const DATA: u8 = 0xC6;
const INIT: u8 = 0xC7;
const ABORT: u8 = 0xC8;
const LAST_POSITION: u8 = 0xC9;
const AFTER: u8 = 0xCA;
const MARKED: u8 = 0xCB;
const ORDERED: u8 = 0xCC;
const POSTED: u8 = 0xCD;
const NUMBER: u8 = 0xD0;
const FAILED_SHORT: u8 = 0xE0;
/// The operand of a code that carries one in its low bits.
const LOW: u8 = 0x1F;

/// The earlier entries that the next one is encoded against. Writer and reader each keep one.
#[derive(Clone, Copy, Debug, Default)]
pub struct Context {
    next_post: u64,
    tag: i32,
    passed: u64,
    numbers: [i64; SERIES],
}

struct Output<'a> {
    bytes: &'a mut [u8; ENTRY_BYTES_MAX],
    length: usize,
}

impl Output<'_> {
    #[inline]
    fn byte(&mut self, byte: u8) -> &mut Self {
        self.bytes[self.length] = byte;
        self.length += 1;
        self
    }

    fn all(&mut self, bytes: &[u8]) -> &mut Self {
        self.bytes[self.length..][..bytes.len()].copy_from_slice(bytes);
        self.length += bytes.len();
        self
    }

    fn unsigned(&mut self, value: u64) -> &mut Self {
        self.length = varint::write_at(self.bytes, self.length, value);
        self
    }

    fn signed(&mut self, value: impl Into<i64>) -> &mut Self {
        self.unsigned(varint::zigzag(value.into()))
    }

    fn optional(&mut self, value: Option<u32>) -> &mut Self {
        self.unsigned(value.map_or(0, |value| u64::from(value) + 1))
    }
}

impl Context {
    /// The context at the start of a log.
    pub const START: Self = Self { next_post: 0, tag: 0, passed: 0, numbers: [0; SERIES] };

    /// Encodes `entry` into `bytes`, and returns how many it used.
    ///
    /// # Panics
    /// If the entry exceeds [`BYTES_MAX`] or [`SERIES`].
    #[inline]
    pub fn encode(&mut self, entry: &Entry<'_>, bytes: &mut [u8; ENTRY_BYTES_MAX]) -> usize {
        let out = &mut Output { bytes, length: 0 };
        match *entry {
            Entry::Match(post, envelope) => self.encode_match(post, envelope, out),
            Entry::Cancelled(post) => out.byte(CANCELLED).optional(post.owner).unsigned(post.number),
            Entry::Failed { passed, count } => {
                match passed.wrapping_sub(core::mem::replace(&mut self.passed, passed)) {
                    gap @ ..32 => out.byte(FAILED_SHORT | gap as u8).unsigned(count),
                    gap => out.byte(FAILED).unsigned(gap).unsigned(count),
                }
            }
            Entry::Index(Some(index @ ..32)) => out.byte(INDEX_SHORT | index as u8),
            Entry::Index(index) => out.byte(INDEX).optional(index),
            Entry::Number { series, value } => {
                let before = core::mem::replace(&mut self.numbers[usize::from(series)], value);
                out.byte(NUMBER | series).signed(value.wrapping_sub(before))
            }
            Entry::Bytes(bytes) => out.byte(BYTES).byte(bytes.len() as u8).all(bytes),
            Entry::Call(Signature { function, peer, tag, count }, hash) => out
                .byte(CALL)
                .all(&function.to_le_bytes())
                .signed(peer)
                .signed(tag)
                .signed(count)
                .all(&hash.to_le_bytes()),
            Entry::Data(hash) => out.byte(DATA).all(&hash.to_le_bytes()),
            Entry::Init { family, rank, size } => {
                out.byte(INIT).byte(family).unsigned(rank.into()).unsigned(size.into())
            }
            Entry::LastPosition(position) => out.byte(LAST_POSITION).all(&position.to_le_bytes()),
            Entry::After { step, thread, other_step } => {
                out.byte(AFTER).unsigned(step).unsigned(thread.into()).unsigned(other_step)
            }
            Entry::Marked(step) => out.byte(MARKED).unsigned(step),
            Entry::Ordered(skipped) => out.byte(ORDERED).unsigned(skipped),
            Entry::Posted(number) => out.byte(POSTED).unsigned(number.into()),
            Entry::Abort { code, time_ms } => out.byte(ABORT).signed(code).unsigned(time_ms),
        }
        .length
    }

    #[inline]
    fn encode_match<'a, 'b>(&mut self, post: Post, found: Envelope, out: &'a mut Output<'b>) -> &'a mut Output<'b> {
        let skipped = post.number.wrapping_sub(self.next_post) as i64;
        let change = found.tag.wrapping_sub(self.tag);
        (self.next_post, self.tag) = (post.number.wrapping_add(1), found.tag);
        match (post.owner, found.source, skipped, change) {
            (None, source @ 0..64, 0, 0) => out.byte(source as u8),
            (None, source @ 0..32, 0, _) => out.byte(MATCH_TAG | source as u8).signed(change),
            (None, source @ 0..32, _, 0) => out.byte(MATCH_POST | source as u8).signed(skipped),
            (None, source @ 0..8192, 0, 0) => out.byte(MATCH_FAR | (source >> 8) as u8).byte(source as u8),
            (owner, source, ..) => out.byte(MATCH).optional(owner).signed(source).signed(skipped).signed(change),
        }
    }
}

/// Reads the entries of a log.
#[derive(Clone, Debug)]
pub struct Decoder<'a> {
    rest: &'a [u8],
    context: Context,
}

impl<'a> Decoder<'a> {
    /// A decoder at the first entry.
    pub const fn new(entries: &'a [u8]) -> Self {
        Self { rest: entries, context: Context::START }
    }

    /// The next entry; `None` at the end.
    ///
    /// # Errors
    /// [`Malformed`] if the bytes are no entry.
    pub fn next_entry(&mut self) -> Result<Option<Entry<'a>>, Malformed> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let code = self.byte()?;
        let low = code & LOW;
        Ok(Some(match code {
            ..MATCH_TAG => self.matched(None, code.into(), 0, 0),
            MATCH_TAG..MATCH_POST => self.int().map(|change| self.matched(None, low.into(), 0, change))?,
            MATCH_POST..MATCH_FAR => self.signed().map(|skipped| self.matched(None, low.into(), skipped, 0))?,
            MATCH_FAR..INDEX_SHORT => {
                let source = i32::from(low) << 8 | i32::from(self.byte()?);
                self.matched(None, source, 0, 0)
            }
            INDEX_SHORT..MATCH => Entry::Index(Some(low.into())),
            MATCH => {
                let (owner, source, skipped, change) = (self.optional()?, self.int()?, self.signed()?, self.int()?);
                self.matched(owner, source, skipped, change)
            }
            CANCELLED => Entry::Cancelled(Post { owner: self.optional()?, number: self.unsigned()? }),
            FAILED => self.unsigned().and_then(|gap| self.failed(gap))?,
            FAILED_SHORT.. => self.failed(low.into())?,
            INDEX => Entry::Index(self.optional()?),
            BYTES => match usize::from(self.byte()?) {
                length @ ..=BYTES_MAX => Entry::Bytes(self.rest.split_off(..length).ok_or(Malformed::Truncated)?),
                _ => return Err(Malformed::Range),
            },
            CALL => {
                let call =
                    Signature { function: self.word()?, peer: self.int()?, tag: self.int()?, count: self.signed()? };
                Entry::Call(call, self.word()?)
            }
            DATA => Entry::Data(self.word()?),
            INIT => Entry::Init { family: self.byte()?, rank: self.narrow()?, size: self.narrow()? },
            LAST_POSITION => Entry::LastPosition(u64::from(self.word()?) | u64::from(self.word()?) << 32),
            AFTER => Entry::After { step: self.unsigned()?, thread: self.narrow()?, other_step: self.unsigned()? },
            MARKED => Entry::Marked(self.unsigned()?),
            ORDERED => Entry::Ordered(self.unsigned()?),
            POSTED => Entry::Posted(self.narrow()?),
            ABORT => Entry::Abort { code: self.int()?, time_ms: self.unsigned()? },
            NUMBER..FAILED_SHORT => {
                let (series, change) = (code - NUMBER, self.signed()?);
                let value = &mut self.context.numbers[usize::from(series)];
                *value = value.wrapping_add(change);
                Entry::Number { series, value: *value }
            }
            _ => return Err(Malformed::Unknown(code)),
        }))
    }

    fn matched(&mut self, owner: Option<u32>, source: i32, skipped: i64, change: i32) -> Entry<'a> {
        let number = self.context.next_post.wrapping_add_signed(skipped);
        let tag = self.context.tag.wrapping_add(change);
        (self.context.next_post, self.context.tag) = (number.wrapping_add(1), tag);
        Entry::Match(Post { owner, number }, Envelope { source, tag })
    }

    fn failed(&mut self, gap: u64) -> Result<Entry<'a>, Malformed> {
        self.context.passed = self.context.passed.wrapping_add(gap);
        match self.unsigned()? {
            0 => Err(Malformed::Range),
            count => Ok(Entry::Failed { passed: self.context.passed, count }),
        }
    }

    fn byte(&mut self) -> Result<u8, Malformed> {
        self.rest.split_off_first().copied().ok_or(Malformed::Truncated)
    }

    fn word(&mut self) -> Result<u32, Malformed> {
        Ok(u32::from_le_bytes([self.byte()?, self.byte()?, self.byte()?, self.byte()?]))
    }

    fn unsigned(&mut self) -> Result<u64, Malformed> {
        Ok(varint::read(&mut self.rest)?)
    }

    fn signed(&mut self) -> Result<i64, Malformed> {
        self.unsigned().map(varint::unzigzag)
    }

    fn int(&mut self) -> Result<i32, Malformed> {
        i32::try_from(self.signed()?).map_err(|_| Malformed::Range)
    }

    fn narrow(&mut self) -> Result<u32, Malformed> {
        u32::try_from(self.unsigned()?).map_err(|_| Malformed::Range)
    }

    fn optional(&mut self) -> Result<Option<u32>, Malformed> {
        self.unsigned()?.checked_sub(1).map(u32::try_from).transpose().map_err(|_| Malformed::Range)
    }
}

/// Ends at the first malformed entry; a log that [`super::Log`] accepted has none.
impl<'a> Iterator for Decoder<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        self.next_entry().ok().flatten()
    }
}
