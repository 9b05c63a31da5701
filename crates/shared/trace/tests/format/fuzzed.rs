//! The bodies of the fuzz targets in `fuzz/`. They live here so that every test run can repeat the saved corpus.

use crate::writer::{FileWriter, ThreadWriter, encode_entries};
use relive_order::Kind;
use relive_trace::compressed::{Contents, path_of};
use relive_trace::derived::{DERIVED_MAGIC, DerivedOrder};
use relive_trace::job::Job;
use relive_trace::layout::{FORMAT_VERSION, NONE};
use relive_trace::manifest::{Binary, Manifest};
use relive_trace::mpi::plan::Prepared;
use relive_trace::mpi::{self, Log};
use relive_trace::opened;
use relive_trace::packed::{Head, Index};
use relive_trace::plan_builder::PlanBuilder;
use relive_trace::reader::{DataFile, Series};
use relive_trace::record::{Decoder, Record, Storage, encode};
use relive_trace::recording::Recording;
use relive_trace::saved_process::{Item, Items};
use relive_trace::schedule;
use std::path::{Component, Path};
use twox_hash::XxHash3_64;

/// A data file: rejected, or its events are consistent with each other.
pub(crate) fn data_file(input: &[u8]) {
    let _ = DataFile::parse(input, Path::new("fuzzed"), Series::Derived);
    let Ok(file) = DataFile::parse(input, Path::new("fuzzed"), Series::Recorded) else { return };
    assert!(file.used_bytes <= file.file_bytes && file.file_bytes == input.len() as u64);
    for thread in &file.threads {
        let index = thread.index();
        let mut clock = thread.start_clock;
        for event in thread.events() {
            assert_eq!(event.time, clock + 1 + event.extra);
            clock = event.time;
            if event.number % 61 == 0 {
                assert_eq!(index.time(event.number), Some(clock));
                assert_eq!(index.events_until(clock), event.number + 1);
            }
        }
        assert_eq!((clock, index.time(thread.events)), (thread.clock, None));
        let mut cut = thread.clone();
        cut.cut(clock / 2);
        assert!(cut.events <= thread.events && cut.events().count() as u64 == cut.events);
    }
    if let Ok(recording) = Recording::assemble(manifest_of_nothing(), vec![file], Path::new("fuzzed")) {
        plan(&recording, None);
    }
}

/// A derived order of a known recording: rejected, or a plan can be built from it. If the first byte is odd, the rest
/// is wrapped in a valid header and checksum, which the fuzzer would never find by chance.
pub(crate) fn derived_order(input: &[u8]) {
    let recording = small_recording();
    let Some((&mode, rest)) = input.split_first() else { return };
    let bytes = if mode % 2 == 0 { rest.to_vec() } else { framed(rest, recording.digest()) };
    let Ok(order) = DerivedOrder::parse(&bytes, &recording) else { return };
    plan(&recording, Some(&order));
    assert_eq!(DerivedOrder::parse(&order.to_bytes(), &recording).expect("what was accepted and written"), order);
}

fn framed(threads: &[u8], digest: u128) -> Vec<u8> {
    let mut bytes = DERIVED_MAGIC.to_vec();
    bytes.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
    bytes.extend_from_slice(&2u32.to_le_bytes());
    bytes.extend_from_slice(&digest.to_le_bytes());
    bytes.extend_from_slice(threads);
    bytes.extend_from_slice(&XxHash3_64::oneshot(&bytes).to_le_bytes());
    bytes
}

/// A manifest: rejected, or it survives a round trip, whether or not its checksum was right.
pub(crate) fn manifest(input: &[u8]) {
    let _ = Manifest::parse(input, Path::new("fuzzed"));
    let Ok(mut manifest) = serde_json::from_slice::<Manifest>(input) else { return };
    manifest.format = FORMAT_VERSION;
    let json = manifest.to_json().expect("a manifest can be written");
    assert_eq!(Manifest::parse(json.as_bytes(), Path::new("fuzzed")).expect("what was written"), manifest);
}

/// A `job.json`: rejected, or it names a launcher and a program, and survives a round trip.
pub(crate) fn job(input: &[u8]) {
    let Ok(job) = Job::parse(input, Path::new("fuzzed")) else { return };
    assert!(job.words[0].is_some() && job.words.contains(&None));
    let json = serde_json::to_vec(&job).expect("a job can be written");
    assert_eq!(Job::parse(&json, Path::new("fuzzed")).expect("what was written"), job);
}

/// An MPI log: rejected, or its entries survive a round trip, and its plan has the same head and entries.
pub(crate) fn mpi_log(input: &[u8]) {
    let mut rest = input;
    let uses = std::iter::from_fn(|| mpi::files::Use::take(&mut rest));
    assert!(input.starts_with(&uses.flat_map(|it| [&it.head(), it.path].concat()).collect::<Vec<u8>>()));

    let Ok(log) = Log::parse(0, input.to_vec()) else { return };
    let entries: Vec<_> = log.entries().collect();
    let again =
        Log::parse(0, [&log.head.to_bytes()[..], &encode_entries(&entries)].concat()).expect("what was written");
    assert!(again.entries().eq(entries) && again.bytes() <= log.bytes());
    assert_eq!((again.head, again.identity(), again.abort()), (log.head, log.identity(), log.abort()));

    let mut file = FileWriter::new(0, 0);
    ThreadWriter::new(&mut file, 0, (NONE, 0), 0);
    file.mpi_log(0, input);
    let file = DataFile::parse(&file.bytes(), Path::new("fuzzed"), Series::Recorded).expect("a file with a good log");
    let plans = mpi::write_plans(file.threads.iter());
    let prepared = Prepared::read(&plans[&0]).expect("the plan of a thread with a log");
    assert_eq!((prepared.head, prepared.entries), (log.head, &input[mpi::HEAD_BYTES..]));
}

/// An `opened.list`: rejected, or every file in it has an absolute path.
pub(crate) fn opened(input: &[u8]) {
    let Ok(files) = opened::parse(input) else { return };
    let bytes: usize = files.iter().map(|file| file.path.as_os_str().len() + 41).sum();
    assert!(bytes <= input.len() && files.iter().all(|file| file.path.is_absolute()));
}

/// The header of a packed trace: rejected, or it survives a round trip.
pub(crate) fn packed_head(input: &[u8]) {
    let Some(bytes) = input.first_chunk() else { return };
    if let Ok(head) = Head::parse(bytes) {
        assert_eq!(head.to_bytes(), *bytes);
    }
}

/// The index of a packed trace, with its checksum corrected: rejected, or it survives a round trip and no link escapes
/// the folder.
pub(crate) fn packed_index(input: &[u8]) {
    let _ = Index::parse(input);
    let Ok(mut index) = serde_json::from_slice::<Index>(input) else { return };
    let json = index.to_json();
    let Ok(read) = Index::parse(json.as_bytes()) else { return };
    assert_eq!(read, index);
    for link in &read.links {
        let mut depth = link.path.as_path().components().count() as i64 - 2;
        for part in link.target.as_path().components() {
            depth += if part == Component::ParentDir { -1 } else { i64::from(part != Component::CurDir) };
            assert!(depth >= 0 && part != Component::RootDir, "{link:?}");
        }
    }
}

/// A stream: decoding terminates, and every decoded record survives a round trip.
pub(crate) fn stream(input: &[u8]) {
    let mut decoder = Decoder::new(input);
    while let Ok(Some((steps, record))) = decoder.next_record() {
        let encoded = encode(steps, record);
        let again = match record {
            Record::Call { storage: Storage::Stream, .. } => [encoded.as_bytes(), decoder.payload()].concat(),
            _ => encoded.as_bytes().to_vec(),
        };
        assert_eq!(Decoder::new(&again).next_record(), Ok(Some((steps, record))));
    }
}

fn plan(recording: &Recording, order: Option<&DerivedOrder>) {
    let sources = relive_trace::edge_sources::find(recording).unwrap_or_default();
    let builder = PlanBuilder::new(recording, order).with_sources(&sources);
    let mut plan = Vec::new();
    builder.write(&mut plan).expect("memory takes all that is written");
    assert_eq!(plan.len() as u64, builder.bytes());
}

fn manifest_of_nothing() -> Manifest {
    Manifest::new("0", Binary::default(), Vec::new(), "/".into())
}

fn small_recording() -> Recording {
    let mut file = FileWriter::new(0, 0);
    let mut main = ThreadWriter::new(&mut file, 0, (NONE, 0), 0);
    let created = main.event(&mut file, 0, Kind::Create);
    let mut child = ThreadWriter::new(&mut file, 1, (0, 0), created);
    let mut object = 0;
    for turn in 0..40 {
        let thread = if turn % 3 == 0 { &mut child } else { &mut main };
        object = thread.event(&mut file, object, Kind::Lock);
        thread.note(&mut file, Record::Value(turn));
    }
    let file = DataFile::parse(&file.bytes(), Path::new("made"), Series::Recorded).expect("a good file");
    Recording::assemble(manifest_of_nothing(), vec![file], Path::new("made")).expect("a good recording")
}

/// A schedule: every entry that decodes survives a round trip, and the check finds a fault if bytes are left over.
pub(crate) fn schedule(input: &[u8]) {
    let mut entries = schedule::Entries::new(input);
    for entry in entries.by_ref() {
        let mut bytes = [0; schedule::ENTRY_BYTES_MAX];
        let size = entry.encode(&mut bytes);
        assert_eq!(schedule::Entries::new(&bytes[..size]).collect::<Vec<_>>(), [entry]);
    }
    let decoded = input.len() - entries.remaining();
    assert!(schedule::first_fault(input, |_, _| ()).map_or(decoded == input.len(), |offset| offset <= decoded));
}

/// The evaluation of a breakpoint's condition ends, and reads at most a word at a time.
pub(crate) fn condition(input: &[u8]) {
    use relive_trace::control::debugger::conditions::{Machine, evaluate};
    struct Identity;
    impl Machine for Identity {
        fn register(&self, number: u64) -> Option<u64> {
            Some(number)
        }

        fn load(&self, address: u64, bytes: usize) -> Option<u64> {
            assert!(bytes <= 8);
            Some(address)
        }
    }
    evaluate(input, &Identity);
}

/// The description of a snapshot: its items survive a round trip. It is rejected, or it fits the golden recording.
pub(crate) fn snapshot(input: &[u8]) {
    const INPUTS_BYTES: u64 = 1 << 20;
    for item in Items(input) {
        let mut bytes: Vec<u8> = Vec::new();
        item.encode(&mut bytes);
        assert!(Items(&bytes).eq([item]));
    }
    let path = Path::new("fuzzed");
    let file = DataFile::parse(include_bytes!("../golden/flight18/p00000.trace"), path, Series::Recorded)
        .expect("a good file");
    let mut recording = Recording::assemble(manifest_of_nothing(), vec![file], path).expect("a good recording");
    if recording.add_snapshot(0, input.to_vec(), INPUTS_BYTES).is_err() {
        return;
    }
    for item in Items(input) {
        assert!(!matches!(item, Item::Pages(span, offset) if offset + span.bytes() as u64 > INPUTS_BYTES));
    }
    for thread in recording.threads() {
        assert!(recording.snapshots()[0].events_of(&recording, thread.index) <= Some(thread.events));
    }
    plan(&recording, None);
}

/// The compressed parts of a file: rejected, or the contents are as long as they claim to be.
pub(crate) fn compressed(input: &[u8]) {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("file");
    std::fs::write(&path, [7; 100]).and_then(|()| std::fs::write(path_of(&path), input)).expect("the files");
    let Ok(mut contents) = Contents::open(&path) else { return };
    if let Ok(bytes) = std::io::copy(&mut contents, &mut std::io::sink()) {
        assert_eq!(bytes, contents.bytes());
    }
}
