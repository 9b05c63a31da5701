//! One record and its encoding.
//!
//! A record is a tag byte, a byte that says which fields differ from what the previous record predicts, and a LEB128
//! number for each such field. A lock or unlock takes about eight bytes. The tag is never 0, so a zero byte ends a chunk.

use crate::Op;
use relive_tape::varint;

/// The bit of the tag that marks a request.
const REQUEST: u8 = 0x80;
const FIELDS: usize = 8;

/// What a thread did. [`Op`] says what `object`, `key` and `detail` mean.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The operation.
    pub op: Op,
    /// The thread only asks for the operation. A second record follows if the operation completes.
    pub is_request: bool,
    /// The time stamp counter. The records of one object are stamped in the order in which they took effect.
    pub stamp: u64,
    /// The ticks for which the thread has run since its previous record, without the replay's own waits.
    pub work: u64,
    /// How many events of the recording the thread has completed.
    pub events: u64,
    /// The call site, as an [`Op::Site`] record of the same process defines it; 0 if it is unknown.
    pub site: u64,
    /// The object.
    pub object: u64,
    /// A second identifier.
    pub key: u64,
    /// Flags, a count or a result.
    pub detail: u64,
    /// Further bytes, for the operations whose description names them.
    pub payload: &'a [u8],
}

impl Record<'_> {
    /// A record of `op` whose fields are all zero.
    pub const fn new(op: Op) -> Self {
        let payload = &[];
        Self { op, is_request: false, stamp: 0, work: 0, events: 0, site: 0, object: 0, key: 0, detail: 0, payload }
    }

    /// An upper bound on the size of the encoded record.
    pub const fn bytes_max(&self) -> usize {
        2 + FIELDS * varint::BYTES_MAX + self.payload.len()
    }
}

/// Encodes or decodes the records of one chunk. It holds what the previous record predicts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Codec {
    stamp: u64,
    events: u64,
    object: u64,
}

impl Codec {
    /// The state at the start of a chunk.
    pub const START: Self = Self { stamp: 0, events: 0, object: 0 };

    /// Encodes all of `record` except for its first byte, and returns that byte and the length. The caller stores the
    /// first byte last, so that a killed process leaves no half record.
    ///
    /// # Panics
    /// If `into` is shorter than [`Record::bytes_max`].
    #[inline]
    pub fn encode(&mut self, record: &Record<'_>, into: &mut [u8]) -> (u8, usize) {
        let fields: [u64; FIELDS] = [
            record.stamp.wrapping_sub(self.stamp),
            record.work,
            record.events.wrapping_sub(self.events),
            record.site,
            record.object ^ self.object,
            record.key,
            record.detail,
            record.payload.len() as u64,
        ];
        *self = Self { stamp: record.stamp, events: record.events, object: record.object };
        let (mut present, mut length) = (0, 2);
        for (index, value) in fields.into_iter().enumerate().filter(|&(_, value)| value != 0) {
            present |= 1 << index;
            length = varint::write_at(into, length, value);
        }
        into[1] = present;
        if !record.payload.is_empty() {
            into[length..][..record.payload.len()].copy_from_slice(record.payload);
        }
        ((record.op as u8 + 1) | if record.is_request { REQUEST } else { 0 }, length + record.payload.len())
    }

    /// Decodes the record at the start of `bytes` and advances past it. Returns `None` at the end of the chunk, and for
    /// bytes that no writer produces; then `bytes` does not start with a zero.
    #[inline]
    pub fn decode<'a>(&mut self, bytes: &mut &'a [u8]) -> Option<Record<'a>> {
        let (&[tag, present], mut rest) = bytes.split_first_chunk()?;
        let op = *Op::ALL.get(usize::from((tag & !REQUEST).checked_sub(1)?))?;
        let mut fields = [0; FIELDS];
        for (index, field) in fields.iter_mut().enumerate() {
            if present & 1 << index != 0 {
                *field = varint::read(&mut rest).ok()?;
            }
        }
        let [stamp, work, events, site, object, key, detail, length] = fields;
        let (payload, rest) = rest.split_at_checked(usize::try_from(length).ok()?)?;
        let (stamp, events) = (self.stamp.wrapping_add(stamp), self.events.wrapping_add(events));
        let object = self.object ^ object;
        (*self, *bytes) = (Self { stamp, events, object }, rest);
        Some(Record { op, is_request: tag & REQUEST != 0, stamp, work, events, site, object, key, detail, payload })
    }
}

#[cfg(test)]
mod tests {
    use super::{Codec, Op, Record};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(54), ..ProptestConfig::default() })]

        #[test]
        fn records_decode_as_they_were_encoded(
            all in prop::collection::vec(
                (prop::sample::select(Op::ALL), any::<bool>(), any::<[u64; 7]>(), 0..64u32, any::<Vec<u8>>()),
                0..8,
            )
        ) {
            let records: Vec<_> = all.iter().map(|(op, is_request, fields, shift, payload)| {
                let [stamp, work, events, site, object, key, detail] = fields.map(|field| field >> shift);
                Record { op: *op, is_request: *is_request, stamp, work, events, site, object, key, detail, payload }
            }).collect();
            let (mut bytes, mut codec) = (Vec::new(), Codec::START);
            for record in &records {
                let mut room = vec![0; record.bytes_max()];
                let (tag, length) = codec.encode(record, &mut room);
                room[0] = tag;
                bytes.extend(&room[..length]);
            }
            bytes.extend([0; 4]);
            let (mut rest, mut codec) = (&bytes[..], Codec::START);
            prop_assert_eq!(std::iter::from_fn(|| codec.decode(&mut rest)).collect::<Vec<_>>(), records);
            prop_assert_eq!(rest, [0; 4]);
        }
    }
}
