//! Timelines of event logs that are written by hand, so that every time is known exactly, and of random ones.

#[path = "logs/fuzzed.rs"]
mod fuzzed;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use relive_eventlog::{Codec, Op, Record, flag};
use relive_timeline::critical_path::{self, Change};
use relive_timeline::source::Run;
use relive_timeline::{Scales, Schedule, Timeline, locks};
use serde_json::{Value, json};

const LOCK: u64 = 0x10;

/// What a thread does after running for `work` nanoseconds.
fn step(thread: usize, work: u64, op: Op, object: u64, detail: u64) -> (usize, Record<'static>) {
    (thread, Record { work, object, detail, ..Record::new(op) })
}

/// The records of each of four threads. They take effect in the order of `steps`, unless they have stamps.
fn encode(steps: &[(usize, Record<'_>)]) -> [Vec<u8>; 4] {
    let (mut streams, mut codecs) = <([Vec<u8>; 4], [Codec; 4])>::default();
    for (position, &(thread, record)) in (1..).zip(steps) {
        let mut room = vec![0; record.bytes_max()];
        let stamp = if record.stamp == 0 { position } else { record.stamp };
        let (tag, length) = codecs[thread].encode(&Record { stamp, ..record }, &mut room);
        room[0] = tag;
        streams[thread].extend(&room[..length]);
    }
    streams
}

/// The timeline of threads or, with `are_ranks`, of ranks with one thread each.
fn timeline(steps: &[(usize, Record<'_>)], are_ranks: bool) -> Timeline {
    let streams = encode(steps);
    let streams = streams.each_ref().map(Vec::as_slice);
    let of_ranks = (0..2).map(|rank| fuzzed::replay(&streams[rank..=rank], Some(rank as u32)));
    let replays = if are_ranks { of_ranks.collect() } else { vec![fuzzed::replay(&streams, None)] };
    let timeline = Timeline::build(Run { replays, ranks: 2, ..Run::default() }).unwrap();
    fuzzed::check(&timeline);
    timeline
}

/// The critical path with a prediction for `change`.
fn predicted(timeline: &Timeline, change: Change) -> Value {
    let mut report = critical_path::Report::new(timeline, &Schedule::new(timeline, &Scales::default()), 9);
    report.predict(timeline, &[change]).unwrap();
    serde_json::to_value(report).unwrap()
}

fn lock_report(timeline: &Timeline) -> Value {
    serde_json::to_value(locks::Report::new(timeline, &Schedule::new(timeline, &Scales::default()))).unwrap()
}

fn length(steps: &[(usize, Record<'_>)]) -> u64 {
    Schedule::new(&timeline(steps, false), &Scales::default()).length()
}

#[test]
fn a_shorter_critical_section_helps_until_another_path_is_longer() {
    let timeline = timeline(
        &[
            step(0, 100, Op::Lock, LOCK, 0),
            step(0, 1000, Op::Unlock, LOCK, 0),
            step(1, 500, Op::Lock, LOCK, 0),
            step(1, 200, Op::Unlock, LOCK, 0),
            step(1, 50, Op::Finish, 0, 0),
        ],
        false,
    );
    let with = |factor| predicted(&timeline, Change::Object("0x10".to_owned(), factor));
    // A hand-over takes one nanosecond.
    assert_eq!((&with(1.0)["length_ns"], &with(1.0)["locks"][0]["time_ns"]), (&json!(1351), &json!(1200)));
    assert_eq!([0.5, 0.1, 2.0].map(|factor| with(factor)["prediction"]["length_ns"].clone()), [751, 570, 2551]);
    let contention = &lock_report(&timeline)["contention"][0];
    assert_eq!(
        ["acquisitions", "contended", "wait_ns", "hold_ns"].map(|key| contention[key].clone()),
        [2, 1, 600, 1200]
    );
}

#[test]
fn waiting_for_a_free_lock_in_the_recorded_order_is_no_contention() {
    let steps = [step(0, 900, Op::Lock, LOCK, 0), step(0, 10, Op::Unlock, LOCK, 0), step(1, 0, Op::Lock, LOCK, 0)];
    assert_eq!(lock_report(&timeline(&steps, false))["contention"][0]["wait_ns"], 10);
}

#[test]
fn a_barrier_and_a_writer_wait_for_the_slowest_whatever_the_order_of_the_replay() {
    let arrivals =
        [step(0, 900, Op::Arrive, LOCK, 3), step(1, 10, Op::Arrive, LOCK, 3), step(2, 20, Op::Arrive, LOCK, 3)];
    assert_eq!(
        length(&[&arrivals[..], &[step(1, 0, Op::Depart, LOCK, 3), step(1, 100, Op::Finish, 0, 0)]].concat()),
        1001
    );
    let reads = [0, 1].map(|thread| step(thread, 0, Op::ReadLock, LOCK, 0));
    let rest =
        [step(0, 900, Op::Unlock, LOCK, 0), step(1, 800, Op::Unlock, LOCK, 0), step(2, 0, Op::WriteLock, LOCK, 0)];
    assert_eq!(length(&[&reads[..], &rest, &[step(2, 100, Op::Unlock, LOCK, 0)]].concat()), 1001);
}

#[test]
fn a_semaphore_uses_its_initial_value_before_its_posts() {
    let value = |value: u64| value << flag::VALUE_SHIFT;
    let (post, first) = (step(0, 900, Op::Post, LOCK, value(1)), step(1, 0, Op::SemaphoreWait, LOCK, value(1)));
    assert_eq!(length(&[post, first, step(1, 200, Op::Finish, 0, 0)]), 900);
    assert_eq!(length(&[post, first, step(1, 0, Op::SemaphoreWait, LOCK, 0), step(1, 200, Op::Finish, 0, 0)]), 1101);
}

#[test]
fn a_waiter_that_has_been_signalled_or_has_a_timeout_is_not_deadlocked() {
    let is_deadlocked = |detail, before: &[_], after: &[_]| {
        let request = (1, Record { is_request: true, ..step(1, 0, Op::ConditionWait, 0x20, detail).1 });
        let wait = [step(1, 0, Op::Lock, LOCK, 0), step(1, 0, Op::Unlock, LOCK, 0), request];
        let others = [0, 2, 3].map(|thread| step(thread, 0, Op::Finish, 0, 0));
        locks::Report::of_blocked_threads(&timeline(&[before, &wait, after, &others].concat(), false)).has_deadlock()
    };
    let signal = [step(0, 0, Op::Signal, 0x20, 0)];
    let cases =
        [is_deadlocked(0, &signal, &[]), is_deadlocked(0, &[], &signal), is_deadlocked(flag::MAY_FAIL, &[], &[])];
    assert_eq!(cases, [true, false, false]);
}

/// The records of a blocking MPI call with one part, from the stamp `start` to `end`.
fn mpi_call(
    rank: usize,
    work: u64,
    name: &str,
    part: (Op, u64),
    [start, end]: [u64; 2],
) -> [(usize, Record<'static>); 4] {
    let call =
        Record { stamp: start, object: relive_mpi_table::id_of(name.as_bytes()).into(), ..Record::new(Op::MpiCall) };
    [
        Record { stamp: start, object: 1, ..Record::new(Op::MpiCommunicator) },
        Record { is_request: true, work, ..call },
        Record { stamp: start, object: 1, detail: part.1 << 32, ..Record::new(part.0) },
        Record { stamp: end, detail: end - start, ..call },
    ]
    .map(|record| (rank, record))
}

#[test]
fn latency_is_the_time_from_the_send_to_the_end_of_the_receive() {
    let steps = [
        mpi_call(0, 1000, "Send", (Op::MpiSend, 1), [5000, 5010]),
        mpi_call(1, 0, "Recv", (Op::MpiReceive, 0), [100, 5300]),
        mpi_call(1, 50, "Send", (Op::MpiSend, 0), [5400, 5410]),
        mpi_call(0, 0, "Recv", (Op::MpiReceive, 1), [5020, 5600]),
    ];
    let report = predicted(&timeline(&steps.concat(), true), Change::Latency(2.0));
    assert_eq!([&report["length_ns"], &report["prediction"]["length_ns"]], [1552, 2052]);
}

#[test]
fn the_fuzzing_corpus_passes() {
    let corpus = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../fuzz/corpus/event_log")).unwrap();
    assert!(corpus.map(|entry| fuzzed::event_log(&std::fs::read(entry.unwrap().path()).unwrap())).count() > 0);
}

fn any_step() -> impl Strategy<Value = (usize, Record<'static>)> {
    let functions = ["Send", "Ssend", "Recv", "Irecv", "Recv_init", "Start", "Waitall", "Barrier", "Probe"];
    let fields =
        (0..4usize, prop::sample::select(Op::ALL), prop::bool::weighted(0.2), 0..1000u64, [0..3u64, 0..2, 0..70]);
    (fields, prop::sample::select(functions.to_vec())).prop_map(
        |((thread, op, is_request, work, [object, key, detail]), name)| {
            let object = if op == Op::MpiCall { relive_mpi_table::id_of(name.as_bytes()).into() } else { object };
            let detail = if matches!(op, Op::MpiSend | Op::MpiReceive) { (detail % 2) << 32 } else { detail };
            (thread, Record { is_request, work, object, key, detail, ..Record::new(op) })
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(54), cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn any_order_of_records_has_a_consistent_timeline(steps in prop::collection::vec(any_step(), 0..300)) {
        fuzzed::event_log(&encode(&steps).join(&[0xFF; 2][..]));
    }
}
