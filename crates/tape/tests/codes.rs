//! Records survive encoding, and no bytes make a decoder panic.

#[path = "codes/fuzzed.rs"]
mod fuzzed;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use relive_tape::access::{self, Access, Value};
use relive_tape::header::Header;
use relive_tape::rpc::{self, Check, Details, Encoder, Note, Point, Prefix, Record, RequestId, Status, TaskId, Total};

fn number() -> impl Strategy<Value = u64> {
    prop_oneof![0..3u64, 0..1000u64, any::<u64>()]
}

fn task() -> impl Strategy<Value = TaskId> {
    ("[ab]", vec(number(), 1..5)).prop_map(|(entry, path)| TaskId { entry, path })
}

fn request() -> impl Strategy<Value = RequestId> {
    ("[pq]", task(), number()).prop_map(|(processor, task, number)| RequestId { processor, task, number })
}

fn note() -> impl Strategy<Value = Note> {
    let status = proptest::option::of((1..17u64, ".{0,9}").prop_map(|(code, message)| Status { code, message }));
    (0..11usize, number(), number(), status, any::<bool>()).prop_map(|(which, a, b, status, flag)| {
        let point = Point { steps: b, wakeups: a / 2 };
        let notes = [
            Note::Value(a.to_le_bytes()[..b as usize % 9].to_vec()),
            Note::Tested { spawn: a, failures: b },
            Note::Overtook { request: a, position: b },
            Note::Failed { request: a, sent: b, status: status.clone() },
            Note::ReplyCut { request: a, received: b, status: status.clone() },
            Note::RequestCut { received: a, status },
            Note::TimedOut { number: a, point },
            Note::Cancelled { point, received: a, has_read_all: flag, sent: (a % 2 == 0).then_some(b / 3) },
            Note::Panicked,
            Note::Finished { events: a },
            Note::Locked { request: a, version: b },
        ];
        notes[which].clone()
    })
}

fn details() -> impl Strategy<Value = Details> {
    let bytes = || vec(any::<u8>(), 0..5);
    (number(), bytes(), vec(("[a-z]{1,3}", bytes()), 0..3)).prop_map(|(request, bytes, metadata)| Details {
        request,
        bytes,
        metadata,
    })
}

fn record() -> impl Strategy<Value = Record> {
    prop_oneof![
        3 => ("[xy]", "/s/[mn]", request()).prop_map(|(entry, method, request)| Record::Admitted { entry, method, request }),
        2 => (task(), note()).prop_map(|(task, note)| Record::Note(task, note)),
        1 => prop_oneof![".{0,5}".prop_map(Record::Unrecorded), ".{0,5}".prop_map(Record::Peer)],
        1 => ("/s/[mn]", request()).prop_map(|(method, request)| Record::Answered { method, request }),
        1 => any::<[u64; 2]>().prop_map(|words| Record::Check(Check::Totals(words.map(Total::from_word)))),
        1 => any::<[u64; 2]>().prop_map(|[body, word]| Record::Check(Check::Open(body, Prefix::from_word(word)))),
        1 => (task(), details()).prop_map(|(task, details)| Record::Details(task, details)),
    ]
}

fn encoded(records: &[Record]) -> Vec<u8> {
    let (mut encoder, mut bytes) = (Encoder::default(), Vec::new());
    for record in records {
        encoder.encode(record, &mut bytes);
    }
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn rpc_records_come_back(records in vec(record(), 0..30)) {
        prop_assert_eq!(rpc::decode(&encoded(&records)).collect::<Result<Vec<_>, _>>(), Ok(records));
    }

    #[test]
    fn checksums_come_back_and_take_two_bytes_an_exchange(plain in vec(record(), 0..30), checksums: [u8; 2]) {
        let mut records = vec![Record::Check(Check::Begin)];
        for record in &plain {
            records.push(record.clone());
            if matches!(record, Record::Admitted { .. } | Record::Answered { .. }) {
                records.push(Record::Check(Check::Bodies(checksums)));
            }
        }
        prop_assert_eq!(encoded(&records).len() - encoded(&plain).len(), 2 * (records.len() - plain.len()));
        prop_assert_eq!(rpc::decode(&encoded(&records)).collect::<Result<Vec<_>, _>>(), Ok(records));
    }

    #[test]
    fn a_note_has_a_name_for_each_number(note in note()) {
        prop_assert_eq!(note.names().1.len(), note.parts().1.len());
    }

    #[test]
    fn an_identifier_comes_back_from_its_text(request in request()) {
        prop_assert_eq!(request.to_string().parse(), Ok(request));
    }

    #[test]
    fn thread_records_come_back(version in 0..1u64 << 61, readers: Option<u64>, polled: Option<u32>, value in vec(any::<u8>(), 0..20)) {
        let access = access::Record::Access(Access { version, readers, polled: polled.map(u64::from) });
        let (records, mut bytes) = ([access, access::Record::Value(Value::new(&value))], Vec::new());
        records[0].encode(|byte| bytes.push(byte));
        prop_assert!(bytes.len() <= access::BYTES_MAX);
        records[1].encode(|byte| bytes.push(byte));
        prop_assert_eq!(access::records(&bytes).collect::<Result<Vec<_>, _>>(), Ok(records.to_vec()));
    }

    #[test]
    fn a_damaged_tape_gives_at_most_one_error(records in vec(record(), 1..30), at: usize, byte: u8) {
        let mut bytes = encoded(&records);
        let at = at % bytes.len();
        bytes[at] = byte;
        prop_assert!(rpc::decode(&bytes).filter(Result::is_err).count() <= 1);
        prop_assert!(access::records(&bytes).filter(Result::is_err).count() <= 1);
        prop_assert!(Header::parse(&bytes).is_err());
    }
}

#[test]
fn malformed_identifiers_are_refused() {
    for text in
        ["", "p/e/1", "p/e/1/2/3", "/e/1/2", "p//1/2", "p/e//2", "p/e/1./2", "p/e/1/+2", "p/e/1/-2", "p q/e/1/2"]
    {
        assert!(text.parse::<RequestId>().is_err(), "{text}");
    }
}

#[test]
fn the_corpus_of_the_fuzzer_survives_round_trips() {
    let files: Vec<_> =
        std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../fuzz/corpus/tape")).unwrap().collect();
    assert!(!files.is_empty());
    for file in files {
        fuzzed::tape(&std::fs::read(file.unwrap().path()).unwrap());
    }
}
