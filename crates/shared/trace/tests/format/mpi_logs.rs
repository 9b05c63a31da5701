//! Whole MPI logs: what the parser rejects, their chunks in a data file, and the plan that a replay gets.

use crate::model::manifest;
use crate::mpi_entries::{matched, seeded};
use crate::writer::{FileWriter, ThreadWriter, encode_entries};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use relive_order::Kind;
use relive_trace::bytes::{read_plan_header, read_plan_thread};
use relive_trace::error::{Fault, Problem};
use relive_trace::layout::NONE;
use relive_trace::mpi::entry::{Decoder, Entry, Post};
use relive_trace::mpi::plan::Prepared;
use relive_trace::mpi::{Counter, Envelope, HEAD_BYTES, Head, Identity, Log, write_plans};
use relive_trace::plan::PlanThread;
use relive_trace::plan_builder::PlanBuilder;
use relive_trace::reader::{DataFile, Series};
use relive_trace::record::Malformed;
use relive_trace::recording::Recording;
use std::path::Path;

const THREADS: u32 = 3;
const POSTS: u64 = 40;

fn log_bytes(head: Head, entries: &[Entry<'_>]) -> Vec<u8> {
    [&head.to_bytes()[..], &encode_entries(entries)].concat()
}

fn parse(head: Head, entries: &[Entry<'_>]) -> Result<Log, Fault> {
    Log::parse(0, log_bytes(head, entries))
}

fn with_calls(started: u64, finished: u64) -> Head {
    let counter = |calls| Counter { calls, ..Counter::default() };
    Head { started: counter(started), finished: counter(finished), ..Head::default() }
}

/// A data file with the main thread and `THREADS` children, without logs.
fn file_with_threads() -> FileWriter {
    let mut file = FileWriter::new(0, 0);
    let mut main = ThreadWriter::new(&mut file, 0, (NONE, 0), 0);
    for child in 0..THREADS {
        let created = main.event(&mut file, 0, Kind::Create);
        ThreadWriter::new(&mut file, child + 1, (0, child), created).event(&mut file, 0, Kind::Mpi);
    }
    file
}

fn read(file: &FileWriter, series: Series) -> Result<DataFile, Problem> {
    DataFile::parse(&file.bytes(), Path::new("made"), series).map_err(|error| error.problem)
}

fn fault(file: &FileWriter, series: Series) -> Fault {
    match read(file, series) {
        Err(Problem::Corrupt(fault)) => fault,
        other => panic!("not corrupt: {other:?}"),
    }
}

/// The prepared log of a thread, found in a plan as the runtime finds it.
fn prepared_bytes(plan: &[u8], thread: u32) -> &[u8] {
    let at = read_plan_header(plan).unwrap().threads_offset as usize + thread as usize * size_of::<PlanThread>();
    let thread = read_plan_thread(&plan[at..]).unwrap();
    &plan[thread.mpi_offset as usize..][..thread.mpi_len as usize]
}

/// The owner and number of a post; the thread that completed it, and its message or `None` if it was cancelled.
type Completion = ((u32, u64), (u32, Option<Envelope>));

/// Completions of different posts, in random order.
fn completions() -> impl Strategy<Value = Vec<Completion>> {
    let envelopes = any::<(i32, i32)>().prop_map(|(source, tag)| Envelope { source, tag });
    btree_map((0..THREADS, 0..POSTS), (0..THREADS, proptest::option::of(envelopes)), 0..80)
        .prop_map(Vec::from_iter)
        .prop_shuffle()
}

proptest! {
    #![proptest_config(seeded(128))]

    #[test]
    fn more_calls_cannot_finish_than_started(started in 0..5u64, finished in 0..5u64) {
        let expected = if finished > started {
            Err(Fault::Field { field: "number of finished MPI calls", value: finished })
        } else {
            Ok(started > finished)
        };
        prop_assert_eq!(parse(with_calls(started, finished), &[]).map(|log| log.head.is_inside_call()), expected);
    }

    #[test]
    fn a_match_needs_a_post_that_the_head_counts(wildcards in 0..5u64, number in 0..5u64) {
        let head = Head { wildcards, ..Head::default() };
        let fault = Fault::Field { field: "number of a wildcard receive", value: number };
        let expected = (number >= wildcards).then_some(fault);
        prop_assert_eq!(parse(head, &[matched(None, number, 1, 2)]).err(), expected);
        prop_assert!(parse(head, &[matched(Some(1), number, 1, 2)]).is_ok(), "another thread's head counts that post");
    }

    #[test]
    fn runs_cannot_hold_more_failures_than_the_head(counts in vec(1..5u64, 0..5), tests_failed in 0..12u64) {
        let runs: Vec<_> = (0..).zip(&counts).map(|(passed, &count)| Entry::Failed { passed, count }).collect();
        let sum = counts.iter().sum();
        let expected = (sum > tests_failed).then_some(Fault::Field { field: "number of failed MPI tests", value: sum });
        prop_assert_eq!(parse(Head { tests_failed, tests_passed: 5, ..Head::default() }, &runs).err(), expected);
    }

    #[test]
    fn a_plan_gives_each_post_to_the_thread_that_made_it(completions in completions()) {
        let head = Head { wildcards: POSTS, ..with_calls(9, 8) };
        let entries_of = |thread| -> Vec<_> {
            let own = completions.iter().filter(|(_, (by, _))| *by == thread);
            own.map(|&((owner, number), (_, message))| {
                let post = Post { owner: (owner != thread).then_some(owner), number };
                message.map_or(Entry::Cancelled(post), |envelope| Entry::Match(post, envelope))
            })
            .collect()
        };
        let mut file = file_with_threads();
        (0..THREADS).for_each(|thread| file.mpi_log(thread, &log_bytes(head, &entries_of(thread))));
        let files = vec![read(&file, Series::Recorded).unwrap()];
        let recording = Recording::assemble(manifest(), files, Path::new("made")).unwrap();
        let (builder, mut plan) = (PlanBuilder::new(&recording, None), Vec::new());
        builder.write(&mut plan).unwrap();
        prop_assert_eq!(plan.len() as u64, builder.bytes());

        let plans = write_plans(recording.threads());
        for thread in 0..THREADS {
            prop_assert_eq!(prepared_bytes(&plan, thread), &plans[&thread]);
            let mut prepared = Prepared::read(&plans[&thread]).unwrap();
            prop_assert_eq!((prepared.head, Decoder::new(prepared.entries).collect()), (head, entries_of(thread)));
            for number in 0..=POSTS {
                let found = completions.iter().find(|(post, _)| *post == (thread, number));
                let found = found.map(|(_, (_, message))| *message);
                prop_assert_eq!(prepared.matched(number), found.flatten());
                prop_assert_eq!(prepared.was_cancelled(number), found == Some(None));
            }
        }
        prop_assert!(Prepared::read(prepared_bytes(&plan, THREADS)).is_none(), "the last thread has no log");
    }
}

#[test]
fn a_log_needs_a_whole_head_and_whole_entries() {
    assert_eq!(Log::parse(3, vec![0; HEAD_BYTES - 1]), Err(Fault::Field { field: "size of an MPI log", value: 63 }));
    let with = |entries: &[u8]| Log::parse(3, [&[0; HEAD_BYTES], entries].concat());
    assert_eq!(with(&[]).map(|log| (log.head, log.bytes())), Ok((Head::default(), 0)));
    assert_eq!(with(&[0xC6, 1]), Err(Fault::Record { thread: 3, cause: Malformed::Truncated }));
    assert_eq!(with(&[0xCE]), Err(Fault::Record { thread: 3, cause: Malformed::Unknown(0xCE) }));
}

#[test]
fn the_sum_of_failures_does_not_wrap() {
    let runs = [Entry::Failed { passed: 0, count: u64::MAX }, Entry::Failed { passed: 1, count: 2 }];
    let fault = parse(Head { tests_failed: 1, ..Head::default() }, &runs);
    assert_eq!(fault, Err(Fault::Field { field: "number of failed MPI tests", value: u64::MAX }));
}

#[test]
fn a_log_names_its_library_and_its_abort() {
    let entries =
        [Entry::Init { family: 2, rank: 1, size: 4 }, Entry::Bytes(b"MPICH"), Entry::Abort { code: 7, time_ms: 99 }];
    let log = parse(with_calls(2, 1), &entries).unwrap();
    assert_eq!(log.identity(), Some(Identity { family: 2, rank: 1, size: 4, version: "MPICH".to_owned() }));
    assert_eq!(log.abort(), Some((7, 99)));
    let killed = parse(with_calls(1, 0), &entries[..1]).unwrap();
    assert_eq!((killed.identity(), killed.abort()), (None, None), "killed before the version was stored");
}

#[test]
fn a_long_log_is_joined_from_its_chunks_and_leaves_the_stream_alone() {
    let entries: Vec<_> = (0..9000).map(Entry::Data).collect();
    let mut file = file_with_threads();
    let without = read(&file, Series::Recorded).unwrap().threads;
    file.mpi_log(1, &log_bytes(with_calls(3, 3), &entries));
    let mut threads = read(&file, Series::Recorded).unwrap().threads;
    assert!(threads[1].mpi.take().unwrap().entries().eq(entries));
    assert_eq!(threads, without);
}

#[test]
fn misplaced_log_chunks_are_rejected() {
    let with_chunks = |chunks: &[(u32, u32)]| {
        let mut file = file_with_threads();
        for &(thread, sequence) in chunks {
            file.mpi_chunk(thread, sequence, &[0; HEAD_BYTES]);
        }
        file
    };
    let no_thread = |value| Fault::Field { field: "thread of an MPI log", value };
    assert_eq!(fault(&with_chunks(&[(9, 0)]), Series::Recorded), no_thread(9));
    assert_eq!(fault(&with_chunks(&[(1, 0)]), Series::Derived), no_thread(1));
    assert_eq!(fault(&with_chunks(&[(1, 1)]), Series::Recorded), Fault::Sequence { thread: 1, expected: 0, found: 1 });
    let twice = with_chunks(&[(1, 0), (1, 0)]);
    assert_eq!(fault(&twice, Series::Recorded), Fault::Sequence { thread: 1, expected: 1, found: 0 });
}
