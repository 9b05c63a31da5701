//! Checks the tables of the published schema, `docs/trace-format.md`, against the code, so that neither can change
//! alone.

use crate::mpi_entries::examples;
use relive_order::Kind;
use relive_order::hash::CHECK_INTERVAL;
use relive_order::kind::Family;
use relive_trace::derived::DERIVED_MAGIC;
use relive_trace::job::Job;
use relive_trace::layout::fatal::FatalSignal;
use relive_trace::layout::{self, ChunkHeader, FileHeader, end, stop};
use relive_trace::manifest::{Chaos, Rank};
use relive_trace::mpi::entry::{BYTES_MAX, SERIES};
use relive_trace::mpi::{Counter, Head};
use relive_trace::record::{self, CALL_BYTES_MAX, Print, Record, Storage, encode};
use relive_trace::schedule::{self, ENTRY_BYTES_MAX, Position, Wake};
use std::mem::offset_of;

const DOCUMENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/trace-format.md");

/// The rows of the table under the heading `title`, as cells.
fn table(title: &str) -> Vec<Vec<String>> {
    let document = std::fs::read_to_string(DOCUMENT).expect("the schema");
    let section = document.split_once(&format!("# {title}\n")).expect(title).1;
    let rows = section.lines().skip_while(|line| !line.starts_with('|')).take_while(|line| line.starts_with('|'));
    let cells =
        |row: &str| row.trim_matches('|').split('|').map(|cell| cell.trim().trim_matches('`').to_owned()).collect();
    rows.skip(2).map(cells).collect()
}

macro_rules! fields {
    ($ty:ident: $($field:ident),* $(,)?) => {
        vec![$((stringify!($field), offset_of!($ty, $field)),)*]
    };
}

fn check_structure(title: &str, fields: Vec<(&str, usize)>, size: usize) {
    let rows = table(title);
    let mut end = 0;
    assert_eq!(rows.len(), fields.len(), "{title}");
    for (row, (name, offset)) in rows.iter().zip(fields) {
        assert_eq!((row[0].as_str(), row[2].as_str()), (offset.to_string().as_str(), name), "{title}");
        assert_eq!(offset, end, "{title}: {name} follows the field before it");
        end = offset + row[1].parse::<usize>().expect("a size in bytes");
    }
    assert_eq!(end, size, "{title} ends with its last field");
}

#[test]
fn the_headers_are_as_published() {
    let file = fields!(FileHeader: magic, version, process, pid, main_thread, end, stop_reason, exit_code, exit_thread, stop_clock);
    check_structure("File header", file, size_of::<FileHeader>());
    check_structure("Fatal signal", fields!(FatalSignal: signal, thread, instruction), size_of::<FatalSignal>());
    let chunk = fields!(ChunkHeader: magic, size, thread, sequence, used, hash, events, clock, run_kind, flags, run_result,
        run_count, parent, child_number, start_clock);
    check_structure("Chunk header", chunk, size_of::<ChunkHeader>());
}

#[test]
fn the_constants_are_as_published() {
    let rows = table("Constants");
    let value = |name: &str| rows.iter().find(|row| row[0] == name).unwrap_or_else(|| panic!("{name}"))[1].clone();
    let hexadecimal = |bytes: &[u8]| bytes.iter().map(|b| format!("{b:02X}")).collect::<Vec<_>>().join(" ");
    assert_eq!(value("file magic"), hexadecimal(&layout::FILE_MAGIC));
    assert_eq!(value("chunk magic"), hexadecimal(&layout::CHUNK_MAGIC.to_le_bytes()));
    assert_eq!(value("derived order magic"), hexadecimal(&DERIVED_MAGIC));
    assert_eq!(value("format version"), layout::FORMAT_VERSION.to_string());
    assert_eq!(value("window"), layout::WINDOW_BYTES.to_string());
    assert_eq!(value("file header page"), layout::FILE_HEADER_BYTES.to_string());
    assert_eq!(value("chunk header"), layout::CHUNK_HEADER_BYTES.to_string());
    assert_eq!(value("chunk sizes"), layout::CHUNK_SIZES.map(|size| size.to_string()).join(", "));
    assert_eq!(value("events between check hashes"), CHECK_INTERVAL.to_string());
    assert_eq!(value("bytes of a call in a stream"), CALL_BYTES_MAX.to_string());
    assert_eq!(value("bytes in an MPI entry"), BYTES_MAX.to_string());
    assert_eq!(value("MPI number series"), SERIES.to_string());
    assert_eq!(value("MPI log flag"), layout::MPI_LOG.to_string());
    assert_eq!(value("schedule flag"), layout::SCHEDULE_LOG.to_string());
    assert_eq!(value("MPI call"), format!("{:04X}", record::MPI));
    assert_eq!(value("MPI callback"), format!("{:04X}", record::CALLBACK));
    assert_eq!(value("MPI offer"), format!("{:04X}", record::OFFER));
    assert_eq!(value("MPI datatype"), format!("{:04X}", record::DATATYPE));
    assert_eq!(value("no thread"), format!("{:08X}", layout::NONE));
}

#[test]
fn the_codes_are_as_published() {
    let codes = |title| table(title).into_iter().map(|row| (row[0].clone(), row[1].clone())).collect::<Vec<_>>();
    let own = |list: &[(u32, &str)]| {
        list.iter().map(|(code, name)| (code.to_string(), (*name).to_owned())).collect::<Vec<_>>()
    };
    let kinds: Vec<_> = Kind::ALL.iter().map(|&kind| (kind as u32, kind.name())).collect();
    assert_eq!(codes("Kinds of event"), own(&kinds));
    let ends = [(end::LIVE, "live"), (end::EXITED, "exited"), (end::EXECUTED, "executed"), (end::STOPPED, "stopped")];
    assert_eq!(codes("Ends of a process"), own(&ends));
    let stops = [
        (stop::NONE, "none"),
        (stop::NO_SPACE, "no space"),
        (stop::NO_LAUNCHER, "no launcher"),
        (stop::CLOSED, "closed"),
        (stop::REFUSED, "refused"),
        (stop::LIMIT, "limit"),
        (stop::FILE_SIZE, "file size"),
        (stop::DESCRIPTORS, "descriptors"),
        (stop::NO_MEMORY, "no memory"),
        (stop::INTERNAL_ERROR, "internal error"),
        (stop::STALLED, "stalled"),
    ];
    assert_eq!(codes("Reasons to stop"), own(&stops));
}

#[test]
fn the_record_tags_are_as_published() {
    let run = Record::Run { kind: Kind::Lock, result: 0, count: 1 };
    let records = [
        ("pair", Record::ClockJump { extra: 99 }),
        ("hash", Record::Hash(0)),
        ("value", Record::Value(0)),
        ("run", run),
        ("won", Record::Won { key: 0, attempt: 0 }),
        ("signal", Record::Signal { number: 0, calls: 0 }),
        ("cancelled", Record::Cancelled { calls: 0 }),
        ("wait", Record::Wait { thread: 0, events: 0 }),
        ("stream", Record::Stream),
        ("tally", Record::Tally { family: Family::Once, count: 1 }),
        ("atomics", Record::Atomics { count: 1 }),
        ("call", Record::Call { number: 0, result: 0, bytes: 0, storage: Storage::Stream }),
        ("call, apart", Record::Call { number: 0, result: 0, bytes: 0, storage: Storage::Inputs(0) }),
        ("behind", Record::Dependency { gap: 0 }),
        ("own", Record::DepsComplete),
        ("print", Record::Print(Print::Error)),
        ("older", Record::Older { gap: 1 }),
        ("untold", Record::DepsPartial),
    ];
    let rows = table("Records");
    assert_eq!((rows[0][0].as_str(), rows[0][1].as_str()), ("00 to BF", "pair, compact"));
    let (last, compact) = (rows.len() - 1, rows.len() - 2);
    assert_eq!((rows[compact][0].as_str(), rows[compact][1].as_str()), ("D0 to DF", "stream, compact"));
    assert_eq!((rows[last][0].as_str(), rows[last][1].as_str()), ("E0 to FF", "behind, compact"));
    assert_eq!(rows.len(), records.len() + 3);
    for (row, (name, record)) in rows[1..compact].iter().zip(records) {
        // 99 steps are too many for any compact encoding.
        let tag = format!("{:02X}", encode(99, record).as_bytes()[0]);
        assert_eq!((row[0].as_str(), row[1].as_str()), (tag.as_str(), name));
    }
}

#[test]
fn the_codes_of_schedule_entries_are_as_published() {
    let (at, resume) = (Position::default(), |is_shared, wake| schedule::Entry::Resume { ticket: 0, is_shared, wake });
    let code = |entry: schedule::Entry| {
        let mut bytes = [0; ENTRY_BYTES_MAX];
        entry.encode(&mut bytes);
        format!("{:02X}", bytes[0])
    };
    let own = [
        (code(schedule::Entry::Start { trigger: 1 }), "start"),
        (code(schedule::Entry::Wait(at)), "block"),
        (code(schedule::Entry::Preempt(at, 0)), "preempt"),
        (code(schedule::Entry::Signal(at, 0, 1)), "interrupt"),
        (code(schedule::Entry::Mark(schedule::Mark::default())), "mark"),
        (code(schedule::Entry::Buffer(at, 0)), "buffer"),
        (code(schedule::Entry::Return(at, 0)), "return"),
        (format!("{} to {}", code(resume(false, Wake::Woken)), code(resume(true, Wake::Restarted))), "resume"),
    ];
    let rows = table("Schedules");
    assert_eq!(rows.iter().map(|row| (row[0].clone(), row[1].as_str())).collect::<Vec<_>>(), own);
}

#[test]
fn the_head_of_an_mpi_log_is_as_published() {
    let head = fields!(Head: started, finished, wildcards, tests_failed, tests_passed, polling);
    check_structure("MPI log head", head, size_of::<Head>());
    check_structure("MPI call counter", fields!(Counter: calls, hash, function), size_of::<Counter>());
}

#[test]
fn the_codes_of_mpi_entries_are_as_published() {
    let rows = table("MPI log entries");
    assert_eq!(rows.len(), examples().len());
    let mut unused: Vec<u8> = (0..=255).collect();
    for (row, (name, _, bytes)) in rows.iter().zip(examples()) {
        let (first, last) = row[0].split_once(" to ").unwrap_or((&row[0], &row[0]));
        let [first, last] = [first, last].map(|code| u8::from_str_radix(code, 16).expect("a hexadecimal code"));
        assert_eq!(row[1], name);
        assert!((first..=last).contains(&bytes[0]), "{name}");
        unused.retain(|code| !(first..=last).contains(code));
    }
    assert_eq!(unused, (0xCE..=0xCF).collect::<Vec<_>>());
}

#[test]
fn the_members_of_a_job_and_a_rank_are_as_published() {
    let published = |title| {
        let mut names: Vec<_> = table(title).into_iter().map(|row| row[0].clone()).collect();
        names.sort();
        names
    };
    let members = |json: serde_json::Value| json.as_object().expect("an object").keys().cloned().collect::<Vec<_>>();
    let job = Job::read(&std::path::Path::new(crate::golden::GOLDEN).join("job16")).unwrap();
    let job = Job { chaos: Some(Chaos::default()), ..job.unwrap() };
    assert_eq!(published("job.json"), members(serde_json::to_value(job).unwrap()));
    let processors = Some(relive_trace::manifest::Processors { allowed: vec![0], online: 1, configured: 1 });
    let rank =
        Rank { rank: 0, size: 1, job: String::new(), derived: false, terminated: false, holds_order: true, processors };
    assert_eq!(published("A rank's manifest"), members(serde_json::to_value(rank).unwrap()));
}
