//! Tests encoder and decoder against an oracle written from the table in `docs/trace-format.md`. The oracle uses simple
//! arithmetic, so that it is unlikely to share their mistakes.

use crate::model::{kinds, notes};
use proptest::prelude::*;
use relive_trace::record::{
    CALL_BYTES_MAX, Decoder, Malformed, RECORD_BYTES_MAX, Record, Storage, encode, encode_call,
};

fn varint(mut value: u128) -> Vec<u8> {
    let mut bytes = Vec::new();
    loop {
        let part = (value % 128) as u8;
        value /= 128;
        if value == 0 {
            bytes.push(part);
            return bytes;
        }
        bytes.push(part + 128);
    }
}

fn zigzag(value: i64) -> Vec<u8> {
    let wide = i128::from(value);
    varint(if wide >= 0 { wide as u128 * 2 } else { (-wide) as u128 * 2 - 1 })
}

fn oracle_encode(steps: u64, record: Record) -> Vec<u8> {
    let (tag, fields): (u8, Vec<u8>) = match record {
        Record::ClockJump { extra } if steps <= 15 && extra <= 12 => {
            return vec![(steps + 16 * (extra - 1)) as u8];
        }
        Record::ClockJump { extra } => (192, varint(extra.into())),
        Record::Hash(hash) => (193, vec![hash as u8, (hash >> 8) as u8, (hash >> 16) as u8, (hash >> 24) as u8]),
        Record::Value(value) => (194, zigzag(value)),
        Record::Run { kind, result, count } => {
            (195, [vec![kind as u8], zigzag(result.into()), varint(count.into())].concat())
        }
        Record::Won { key, attempt } => (196, [varint(key.into()), varint(attempt.into())].concat()),
        Record::Signal { number, calls } => (197, [vec![number], varint(calls.into())].concat()),
        Record::Cancelled { calls } => (198, varint(calls.into())),
        Record::Wait { thread, events } => (199, [varint(thread.into()), varint(events.into())].concat()),
        Record::Stream if steps <= 15 => return vec![208 + steps as u8],
        Record::Stream => (200, Vec::new()),
        Record::Print(print) => (206, vec![print as u8]),
        Record::Dependency { gap: gap @ (0 | 4 | 16 | 256) } if steps <= 7 => {
            let class = [0, 4, 16, 256].iter().position(|&of| of == gap).unwrap();
            return vec![224 + 8 * class as u8 + steps as u8];
        }
        Record::Dependency { gap } => (204, varint(gap.into())),
        Record::DepsComplete => (205, Vec::new()),
        Record::DepsPartial => (207, vec![0]),
        Record::Older { gap } => (207, varint(gap.into())),
        Record::Atomics { count } => (201, [&[255][..], &count.to_le_bytes()].concat()),
        Record::Tally { family, count } => (201, [vec![family as u8], varint(count.into())].concat()),
        Record::Call { number, result, bytes, storage: place } => {
            let fields = [varint(number.into()), zigzag(result), varint(bytes.into())].concat();
            match place {
                Storage::Stream => (202, fields),
                Storage::Inputs(offset) => (203, [fields, varint(offset.into())].concat()),
            }
        }
    };
    [vec![tag], varint(steps.into()), fields, call_data(record)].concat()
}

/// The data that follows a system call's record.
fn call_data(record: Record) -> Vec<u8> {
    match record {
        Record::Call { bytes, storage: Storage::Stream, .. } => (0..bytes).map(|i| (i * 7) as u8).collect(),
        _ => Vec::new(),
    }
}

/// Numbers of every length, small ones more often than a uniform choice would give.
fn numbers() -> impl Strategy<Value = u64> {
    (any::<u64>(), 0..64u32).prop_map(|(value, shift)| value >> shift)
}

fn records() -> impl Strategy<Value = Record> {
    prop_oneof![
        numbers().prop_map(|extra| Record::ClockJump { extra: extra.max(1) }),
        (1..20u64).prop_map(|extra| Record::ClockJump { extra }),
        any::<u32>().prop_map(Record::Hash),
        (kinds(), any::<i16>(), 1..=u32::MAX).prop_map(|(kind, result, count)| Record::Run { kind, result, count }),
        (any::<u32>(), numbers()).prop_map(|(thread, events)| Record::Wait { thread, events }),
        notes(),
        (any::<u16>(), any::<i64>(), 0..=CALL_BYTES_MAX, storages())
            .prop_map(|(number, result, bytes, place)| { Record::Call { number, result, bytes, storage: place } }),
    ]
}

fn storages() -> impl Strategy<Value = Storage> {
    prop_oneof![Just(Storage::Stream), numbers().prop_map(Storage::Inputs)]
}

fn steps() -> impl Strategy<Value = u64> {
    prop_oneof![0..20u64, numbers()]
}

proptest! {
    #[test]
    fn records_are_encoded_as_the_table_says_and_decoded_again(list in proptest::collection::vec((steps(), records()), 0..50)) {
        let mut stream = Vec::new();
        for &(steps, record) in &list {
            let encoded = encode(steps, record);
            prop_assert!(encoded.as_bytes().len() <= RECORD_BYTES_MAX);
            let whole = [encoded.as_bytes(), &call_data(record)].concat();
            prop_assert_eq!(&whole, &oracle_encode(steps, record));
            if let Record::Call { number, result, bytes, storage: Storage::Stream } = record {
                let mut into = [0; RECORD_BYTES_MAX];
                let length = encode_call(&mut into, steps, number, result, bytes);
                prop_assert_eq!(&into[..length], encoded.as_bytes());
            }
            stream.extend_from_slice(&whole);
        }
        let mut decoder = Decoder::new(&stream);
        for &expected in &list {
            prop_assert_eq!(decoder.next_record(), Ok(Some(expected)));
            if let Record::Call { storage: Storage::Stream, .. } = expected.1 {
                prop_assert_eq!(decoder.payload(), call_data(expected.1));
            }
        }
        prop_assert_eq!(decoder.next_record(), Ok(None));
    }

    #[test]
    fn arbitrary_bytes_decode_to_records_that_round_trip(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let mut decoder = Decoder::new(&bytes);
        let mut before = decoder.remaining();
        while let Ok(Some((steps, record))) = decoder.next_record() {
            prop_assert!(decoder.remaining() < before);
            before = decoder.remaining();
            let again = oracle_encode(steps, record);
            if let Record::Call { bytes, storage: Storage::Stream, .. } = record {
                prop_assert_eq!(decoder.payload().len(), bytes as usize);
            }
            prop_assert_eq!(Decoder::new(&again).next_record(), Ok(Some((steps, record))));
        }
        prop_assert_eq!(decoder.remaining(), before, "a malformed record is not consumed");
    }

    #[test]
    fn a_record_that_is_cut_off_says_so(steps in steps(), record in records()) {
        let bytes = oracle_encode(steps, record);
        for length in 1..bytes.len() {
            prop_assert_eq!(Decoder::new(&bytes[..length]).next_record(), Err(Malformed::Truncated));
        }
    }
}

#[test]
fn numbers_out_of_range_are_refused() {
    let refused = |bytes: &[u8]| Decoder::new(bytes).next_record();
    assert_eq!(refused(&[0xCE, 0, 4]), Err(Malformed::Range), "an unknown print code");
    assert_eq!(refused(&[0xCA, 0, 0, 0, 129, 4]), Err(Malformed::Range), "more bytes than a stream may hold");
    assert_eq!(refused(&[0xCB, 0, 128, 128, 4, 0, 0, 0]), Err(Malformed::Range), "a number of more than 16 bits");
    assert_eq!(refused(&[0xC0, 0, 0]), Err(Malformed::Range), "a clock jump of zero");
    assert_eq!(refused(&[0xC3, 0, 1, 0, 0]), Err(Malformed::Range), "an empty failure run");
    assert_eq!(refused(&[0xC3, 0, 0, 0, 1]), Err(Malformed::Unknown(0)), "an unknown kind");
    assert_eq!(refused(&[0xC2, 255, 255, 255, 255, 255, 255, 255, 255, 255, 2, 0]), Err(Malformed::Range));
    assert_eq!(refused(&[0xC6, 0, 255, 255, 255, 255, 16]), Err(Malformed::Range), "more than 32 bits");
}
