//! The byte code of MPI logs and their head: round trips, arbitrary input, and the bytes that the schema publishes.

use crate::writer::encode_entries;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use relive_trace::mpi::entry::{BYTES_MAX, Decoder, Entry, Post, SERIES};
use relive_trace::mpi::{Counter, Envelope, HEAD_BYTES, Head, Signature, mix};
use relive_trace::record::Malformed;

/// The configuration of a property test that tries the same cases in every run.
pub(crate) fn seeded(cases: u32) -> ProptestConfig {
    ProptestConfig { cases, rng_seed: RngSeed::Fixed(15), failure_persistence: None, ..ProptestConfig::default() }
}

pub(crate) fn matched(owner: Option<u32>, number: u64, source: i32, tag: i32) -> Entry<'static> {
    Entry::Match(Post { owner, number }, Envelope { source, tag })
}

fn decode(bytes: &[u8]) -> Result<Vec<Entry<'_>>, Malformed> {
    let mut decoder = Decoder::new(bytes);
    std::iter::from_fn(|| decoder.next_entry().transpose()).collect()
}

/// Small numbers, which select the short codes, and numbers of every length.
fn numbers() -> impl Strategy<Value = u64> {
    let any_length = (any::<u64>(), 0..64).prop_map(|(number, shift)| number >> shift);
    prop_oneof![3 => 0..3u64, 1 => 30..35u64, 1 => Just(u64::MAX), 2 => any_length]
}

/// The limits of the short codes and of the type, and any other value.
fn ints() -> impl Strategy<Value = i32> {
    let limits = proptest::sample::select(&[-1, 31, 32, 63, 64, 8191, 8192, i32::MIN, i32::MAX][..]);
    prop_oneof![4 => Just(0), 3 => limits, 1 => any::<i32>()]
}

fn optional() -> impl Strategy<Value = Option<u32>> {
    prop_oneof![Just(None), ints().prop_map(|value| Some(value as u32))]
}

fn entries() -> impl Strategy<Value = Entry<'static>> {
    static BYTES: [u8; BYTES_MAX] = *b"\0\xff23456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ\x80\xc0";
    let signed = || prop_oneof![numbers().prop_map(|n| n as i64), Just(i64::MIN), Just(i64::MAX)];
    let calls = (any::<u32>(), ints(), ints(), signed()).prop_map(|(function, peer, tag, count)| Signature {
        function,
        peer,
        tag,
        count,
    });
    prop_oneof![
        8 => (optional(), numbers(), ints(), ints()).prop_map(|(owner, n, source, tag)| matched(owner, n, source, tag)),
        1 => (optional(), numbers()).prop_map(|(owner, number)| Entry::Cancelled(Post { owner, number })),
        2 => (numbers(), numbers()).prop_map(|(passed, count)| Entry::Failed { passed, count: count.max(1) }),
        1 => optional().prop_map(Entry::Index),
        2 => (0..SERIES as u8, signed()).prop_map(|(series, value)| Entry::Number { series, value }),
        1 => (0..=BYTES_MAX).prop_map(|length| Entry::Bytes(&BYTES[..length])),
        1 => (calls, any::<u32>()).prop_map(|(call, hash)| Entry::Call(call, hash)),
        1 => any::<u32>().prop_map(Entry::Data),
        1 => any::<(u8, u32, u32)>().prop_map(|(family, rank, size)| Entry::Init { family, rank, size }),
        1 => numbers().prop_map(Entry::LastPosition),
        1 => numbers().prop_map(Entry::Marked),
        1 => numbers().prop_map(Entry::Ordered),
        1 => any::<u32>().prop_map(Entry::Posted),
        1 => (numbers(), any::<u32>(), numbers())
            .prop_map(|(step, thread, other_step)| Entry::After { step, thread, other_step }),
        1 => (ints(), numbers()).prop_map(|(code, time_ms)| Entry::Abort { code, time_ms }),
    ]
}

proptest! {
    #![proptest_config(seeded(256))]

    #[test]
    fn entries_decode_to_what_was_encoded(list in vec(entries(), 0..40)) {
        let bytes = encode_entries(&list);
        prop_assert_eq!(decode(&bytes), Ok(list));
    }

    #[test]
    fn an_entry_that_is_cut_off_is_reported_as_truncated(entry in entries()) {
        let bytes = encode_entries(&[entry]);
        for length in 1..bytes.len() {
            prop_assert_eq!(decode(&bytes[..length]), Err(Malformed::Truncated));
        }
    }

    #[test]
    fn arbitrary_bytes_decode_to_entries_that_survive_a_round_trip(bytes in vec(any::<u8>(), 0..200)) {
        let list: Vec<_> = Decoder::new(&bytes).collect();
        prop_assert!(list.len() <= bytes.len());
        let again = encode_entries(&list);
        prop_assert_eq!(decode(&again), Ok(list));
    }

    #[test]
    fn a_head_reads_back_and_needs_all_its_bytes(bytes in vec(any::<u8>(), HEAD_BYTES..HEAD_BYTES + 9)) {
        let head = Head::read(&bytes).unwrap();
        prop_assert_eq!(&head.to_bytes()[..], &bytes[..HEAD_BYTES]);
        prop_assert_eq!(Head::read(&bytes[..HEAD_BYTES - 1]), None);
    }
}

/// The runtime writes the structure in place, so `to_bytes` must give its `repr(C)` layout.
#[test]
fn a_head_is_stored_in_the_order_of_its_fields() {
    let (started, finished) = (Counter { calls: 1, hash: 2, function: 3 }, Counter { calls: 4, hash: 5, function: 6 });
    let head = Head { started, finished, wildcards: 7, tests_failed: 8, tests_passed: 9, polling: 10 };
    let words = [1u32, 0, 2, 3, 4, 0, 5, 6, 7, 0, 8, 0, 9, 0, 10, 0];
    assert_eq!(head.to_bytes(), words.map(u32::to_le_bytes).as_flattened());
    assert_eq!(Head::read(&head.to_bytes()), Some(head));
}

/// One entry for each row of the schema's table, in its order: the row's name, the entry, and its bytes at the
/// start of a log.
pub(crate) fn examples() -> [(&'static str, Entry<'static>, &'static [u8]); 21] {
    let call = Signature { function: 0x0403_0201, peer: Signature::ANY, tag: 2, count: 64 };
    [
        ("match, source", matched(None, 0, 63, 0), &[0x3F]),
        ("match, new tag", matched(None, 0, 31, -2), &[0x5F, 3]),
        ("match, other post", matched(None, 2, 1, 0), &[0x61, 4]),
        ("match, large source", matched(None, 0, 0x1234, 0), &[0x92, 0x34]),
        ("index, short", Entry::Index(Some(31)), &[0xBF]),
        ("match", matched(Some(4), 1, 2, 3), &[0xC0, 5, 4, 2, 6]),
        ("cancelled", Entry::Cancelled(Post { owner: None, number: 128 }), &[0xC1, 0, 0x80, 1]),
        ("failed", Entry::Failed { passed: 32, count: 7 }, &[0xC2, 32, 7]),
        ("index", Entry::Index(Some(32)), &[0xC3, 33]),
        ("bytes", Entry::Bytes(b"ab"), &[0xC4, 2, b'a', b'b']),
        ("call check", Entry::Call(call, 0x0807_0605), &[0xC5, 1, 2, 3, 4, 1, 4, 0x80, 1, 5, 6, 7, 8]),
        ("data check", Entry::Data(0x0403_0201), &[0xC6, 1, 2, 3, 4]),
        ("init", Entry::Init { family: 2, rank: 1, size: 3 }, &[0xC7, 2, 1, 3]),
        ("abort", Entry::Abort { code: -1, time_ms: 9 }, &[0xC8, 1, 9]),
        ("last position", Entry::LastPosition(258), &[0xC9, 2, 1, 0, 0, 0, 0, 0, 0]),
        ("after", Entry::After { step: 3, thread: 1, other_step: 4 }, &[0xCA, 3, 1, 4]),
        ("marked", Entry::Marked(2), &[0xCB, 2]),
        ("ordered", Entry::Ordered(3), &[0xCC, 3]),
        ("posted", Entry::Posted(4), &[0xCD, 4]),
        ("number", Entry::Number { series: 15, value: -3 }, &[0xDF, 5]),
        ("failed, short", Entry::Failed { passed: 31, count: 1 }, &[0xFF, 1]),
    ]
}

#[test]
fn each_code_has_its_published_bytes() {
    for (name, entry, bytes) in examples() {
        assert_eq!(encode_entries(&[entry]), bytes, "{name}");
        assert_eq!(decode(bytes), Ok(vec![entry]), "{name}");
    }
}

#[test]
fn entries_are_stored_as_differences() {
    let number = |series, value| Entry::Number { series, value };
    assert_eq!(encode_entries(&[matched(None, 0, 1, 5), matched(None, 1, 2, 5)]), [0x41, 10, 2]);
    assert_eq!(encode_entries(&[matched(None, 1, 0, 0), matched(None, 0, 0, 0)]), [0x60, 2, 0x60, 3]);
    assert_eq!(encode_entries(&[number(0, 50), number(1, 7), number(0, 51)]), [0xD0, 100, 0xD1, 14, 0xD0, 2]);
    let runs = [Entry::Failed { passed: 30, count: 1 }, Entry::Failed { passed: 33, count: 2 }];
    assert_eq!(encode_entries(&runs), [0xFE, 1, 0xE3, 2]);
}

#[test]
fn unknown_codes_and_numbers_out_of_range_are_rejected() {
    for code in 0xCE..=0xCF {
        assert_eq!(decode(&[code, 0, 0]), Err(Malformed::Unknown(code)));
    }
    let cases: [(&[u8], &str); 6] = [
        (&[0xE0, 0], "a run without a failure"),
        (&[0xC4, 65], "too many bytes"),
        (&[0x40, 128, 128, 128, 128, 16], "a tag of more than 32 bits"),
        (&[0xC3, 129, 128, 128, 128, 16], "an index of more than 32 bits"),
        (&[0xC7, 1, 128, 128, 128, 128, 16, 1], "a rank of more than 32 bits"),
        (&[0xD0, 255, 255, 255, 255, 255, 255, 255, 255, 255, 2], "a value of more than 64 bits"),
    ];
    for (bytes, what) in cases {
        assert_eq!(decode(bytes), Err(Malformed::Range), "{what}");
    }
}

/// The expected values were computed from the formulas of the schema, in another language.
#[test]
fn the_hashes_are_those_of_the_schema() {
    assert_eq!(mix(7, 0x0123_4567_89AB_CDEF), 0x48C8_BB5E);
    let call = Signature { function: 0x1234_5678, peer: Signature::ANY, tag: 5, count: 0x1_0000_0003 };
    assert_eq!(call.mix_into(9), 0x88F3_0FD1);
}
