//! Decodes the records of a stream. The bytes are untrusted, so every field is checked.

use super::{
    CALL_BYTES_MAX, GAPS_COMPACT, NO_FAMILY, Print, Record, Storage, TAG_CALL, TAG_CALL_INPUTS, TAG_CANCELLED,
    TAG_CLOCK_JUMP, TAG_DEPENDENCY, TAG_DEPENDENCY_COMPACT, TAG_DEPS_COMPLETE, TAG_HASH, TAG_OLDER, TAG_PRINT, TAG_RUN,
    TAG_SIGNAL, TAG_STREAM, TAG_STREAM_COMPACT, TAG_TALLY, TAG_VALUE, TAG_WAIT, TAG_WON,
};
use relive_order::Kind;
use relive_order::kind::Family;
use relive_tape::varint::{self, unzigzag};

/// Why a stream can't be decoded further.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Malformed {
    /// The stream ends inside a record.
    Truncated,
    /// A tag or kind that this version does not know.
    Unknown(u8),
    /// A field is out of its range.
    Range,
}

/// Reads records from one thread's stream (the payloads of its chunks, in sequence).
#[derive(Clone, Copy, Debug)]
pub struct Decoder<'a> {
    rest: &'a [u8],
    payload: &'a [u8],
}

impl<'a> Decoder<'a> {
    /// A decoder at the start of `stream`.
    pub const fn new(stream: &'a [u8]) -> Self {
        Self { rest: stream, payload: &[] }
    }

    /// The data of the record just decoded, if it is a system call whose data is in the stream.
    pub const fn payload(&self) -> &'a [u8] {
        self.payload
    }

    /// Bytes not yet decoded.
    pub const fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Those bytes.
    pub const fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// The next record and its steps; `None` at the end of the stream.
    ///
    /// # Errors
    /// [`Malformed`] if the bytes are not a record; the decoder stays where it was.
    #[inline(always)]
    pub fn next_record(&mut self) -> Result<Option<(u64, Record)>, Malformed> {
        let Some((&first, rest)) = self.rest.split_first() else { return Ok(None) };
        if first < TAG_CLOCK_JUMP {
            self.rest = rest;
            let extra = (first >> 4) as u64 + 1;
            return Ok(Some(((first & 15) as u64, Record::ClockJump { extra })));
        }
        if first & !15 == TAG_STREAM_COMPACT {
            self.rest = rest;
            return Ok(Some(((first & 15) as u64, Record::Stream)));
        }
        if first >= TAG_DEPENDENCY_COMPACT {
            self.rest = rest;
            let gap = GAPS_COMPACT[(first >> 3 & 3) as usize];
            return Ok(Some(((first & 7) as u64, Record::Dependency { gap })));
        }
        let mut r = Reader { rest };
        let steps = r.varint()?;
        let record = r.fields(first)?;
        (self.payload, self.rest) = match record {
            Record::Call { bytes, storage: Storage::Stream, .. } => {
                r.rest.split_at_checked(bytes as usize).ok_or(Malformed::Truncated)?
            }
            _ => (&[][..], r.rest),
        };
        Ok(Some((steps, record)))
    }
}

impl From<varint::Error> for Malformed {
    #[inline]
    fn from(error: varint::Error) -> Self {
        match error {
            varint::Error::Truncated => Self::Truncated,
            varint::Error::Overflow => Self::Range,
        }
    }
}

struct Reader<'a> {
    rest: &'a [u8],
}

impl Reader<'_> {
    #[inline(always)]
    fn byte(&mut self) -> Result<u8, Malformed> {
        let (&b, rest) = self.rest.split_first().ok_or(Malformed::Truncated)?;
        self.rest = rest;
        Ok(b)
    }

    #[inline(always)]
    fn varint(&mut self) -> Result<u64, Malformed> {
        if let [byte @ 0..0x80, rest @ ..] = self.rest {
            self.rest = rest;
            return Ok((*byte).into());
        }
        Ok(varint::read(&mut self.rest)?)
    }

    #[inline(always)]
    fn narrow(&mut self) -> Result<u32, Malformed> {
        u32::try_from(self.varint()?).map_err(|_| Malformed::Range)
    }

    #[inline(always)]
    fn positive(&mut self) -> Result<u32, Malformed> {
        self.narrow().and_then(|v| if v == 0 { Err(Malformed::Range) } else { Ok(v) })
    }

    #[inline(always)]
    fn fields(&mut self, tag: u8) -> Result<Record, Malformed> {
        Ok(match tag {
            TAG_CLOCK_JUMP => match self.varint()? {
                0 => return Err(Malformed::Range),
                extra => Record::ClockJump { extra },
            },
            TAG_HASH => Record::Hash(u32::from_le_bytes([self.byte()?, self.byte()?, self.byte()?, self.byte()?])),
            TAG_VALUE => Record::Value(unzigzag(self.varint()?)),
            TAG_RUN => {
                let code = self.byte()?;
                let kind = Kind::from_code(code).ok_or(Malformed::Unknown(code))?;
                let result = i16::try_from(unzigzag(self.varint()?)).map_err(|_| Malformed::Range)?;
                Record::Run { kind, result, count: self.positive()? }
            }
            TAG_WON => Record::Won { key: self.varint()?, attempt: self.narrow()? },
            TAG_SIGNAL => Record::Signal { number: self.byte()?, calls: self.narrow()? },
            TAG_CANCELLED => Record::Cancelled { calls: self.narrow()? },
            TAG_WAIT => Record::Wait { thread: self.narrow()?, events: self.varint()? },
            TAG_STREAM => Record::Stream,
            TAG_DEPENDENCY => Record::Dependency { gap: self.varint()? },
            TAG_PRINT => Record::Print(*Print::ALL.get(self.byte()? as usize).ok_or(Malformed::Range)?),
            TAG_DEPS_COMPLETE => Record::DepsComplete,
            TAG_OLDER => match self.varint()? {
                0 => Record::DepsPartial,
                gap => Record::Older { gap },
            },
            TAG_TALLY => match self.byte()? {
                NO_FAMILY => Record::Atomics { count: u16::from_le_bytes([self.byte()?, self.byte()?]) },
                code => {
                    let family = *Family::ALL.get(code as usize).ok_or(Malformed::Range)?;
                    Record::Tally { family, count: self.positive()? }
                }
            },
            TAG_CALL | TAG_CALL_INPUTS => {
                let number = u16::try_from(self.varint()?).map_err(|_| Malformed::Range)?;
                let (result, bytes) = (unzigzag(self.varint()?), self.narrow()?);
                let place = if tag == TAG_CALL { Storage::Stream } else { Storage::Inputs(self.varint()?) };
                if place == Storage::Stream && bytes > CALL_BYTES_MAX {
                    return Err(Malformed::Range);
                }
                Record::Call { number, result, bytes, storage: place }
            }
            other => return Err(Malformed::Unknown(other)),
        })
    }
}
