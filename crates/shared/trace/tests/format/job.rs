//! `job.json` and the folder of an MPI job.

use crate::mpi_entries::seeded;
use proptest::collection::vec;
use proptest::prelude::*;
use relive_trace::error::{Fault, Problem};
use relive_trace::job::{self, JOB, Job};
use relive_trace::layout::FORMAT_VERSION;
use relive_trace::manifest::{Manifest, Outcome, Rank, Text};
use serde_json::{Value, json};
use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

fn sample() -> Job {
    Job {
        chaos: None,
        format: FORMAT_VERSION,
        launcher: "/usr/bin/mpirun".into(),
        words: vec![Some("mpirun".into()), None],
        folder: "/".into(),
        environment: Vec::new(),
        outcome: None,
        ended_ms: None,
    }
}

fn parse(bytes: &[u8]) -> Result<Job, Problem> {
    Job::parse(bytes, Path::new(JOB)).map_err(|error| error.problem)
}

/// Parses the sample with one member replaced or added.
fn parse_with(member: &str, value: Value) -> Result<Job, Problem> {
    let mut json = serde_json::to_value(sample()).unwrap();
    json[member] = value;
    parse(json.to_string().as_bytes())
}

/// Strings of the operating system, UTF-8 or not.
fn texts() -> impl Strategy<Value = Text> {
    prop_oneof![".{0,9}".prop_map(String::into_bytes), vec(1..=255u8, 0..9)]
        .prop_map(|bytes| Text(OsString::from_vec(bytes)))
}

fn jobs() -> impl Strategy<Value = Job> {
    let outcomes = prop_oneof![any::<u8>().prop_map(Outcome::Exited), any::<u8>().prop_map(Outcome::Killed)];
    let (words, environment) = (vec(proptest::option::of(texts()), 0..5), vec((texts(), texts()), 0..3));
    (texts(), words, texts(), environment, proptest::option::of(outcomes), any::<Option<u64>>()).prop_map(
        |(launcher, more, folder, environment, outcome, ended_ms)| {
            let words = [sample().words, more].concat();
            Job { launcher, words, folder, environment, outcome, ended_ms, ..sample() }
        },
    )
}

proptest! {
    #![proptest_config(seeded(64))]

    #[test]
    fn a_job_reads_back_and_leaves_no_temporary_file(job in jobs()) {
        let folder = tempfile::tempdir().unwrap();
        sample().write(folder.path(), "0").unwrap();
        job.write(folder.path(), "1").unwrap();
        prop_assert_eq!(Job::read(folder.path()).unwrap(), Some(job));
        prop_assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_job_that_is_cut_off_is_reported_as_truncated(job in jobs(), cut in any::<prop::sample::Index>()) {
        let json = serde_json::to_vec(&job).unwrap();
        let found = parse(&json[..cut.index(json.len())]);
        prop_assert!(matches!(found, Err(Problem::Truncated)), "{found:?}");
    }
}

#[test]
fn a_damaged_job_is_reported_as_corrupt() {
    let cases = [
        ("format", json!(0)),
        ("launcher", json!(3)),
        ("unknown", json!(true)),
        ("words", json!([])),
        ("words", json!(["mpirun"])),
        ("words", json!([null, "mpirun"])),
    ];
    for (member, value) in cases {
        let found = parse_with(member, value.clone());
        assert!(matches!(found, Err(Problem::Corrupt(Fault::Manifest(_)))), "{member} = {value}: {found:?}");
    }
}

#[test]
fn a_newer_job_is_reported_as_newer_whatever_its_members() {
    let next = FORMAT_VERSION + 1;
    assert!(matches!(parse_with("format", json!(next)), Err(Problem::Newer { found }) if found == next));
    let found = parse(br#"{"format": 99, "hosts": []}"#);
    assert!(matches!(found, Err(Problem::Newer { found: 99 })), "{found:?}");
}

#[test]
fn a_folder_is_a_job_if_it_has_a_rank_or_a_description() {
    let (ranks, described) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    for name in ["rank-", "rank-x", "alone", "rank-02", "rank-+2"] {
        fs::create_dir(ranks.path().join(name)).unwrap();
    }
    assert!(!job::is_job(ranks.path()));
    for rank in [10, 2, 0] {
        fs::create_dir(job::rank_folder(ranks.path(), rank)).unwrap();
    }
    assert_eq!(job::ranks_in(ranks.path()), [0, 2, 10]);
    assert!(job::is_job(ranks.path()));
    assert_eq!(Job::read(ranks.path()).unwrap(), None);
    sample().write(described.path(), "0").unwrap();
    assert!(job::is_job(described.path()));
}

#[test]
fn the_rank_in_a_manifest_is_optional_and_covered_by_the_checksum() {
    let parse = |json: &str| Manifest::parse(json.as_bytes(), Path::new("manifest.json")).map_err(|it| it.problem);
    let mut manifest = crate::model::manifest();
    assert!(!manifest.to_json().unwrap().contains("\"mpi\""), "checksums of older manifests depend on its absence");
    manifest.mpi = Some(Rank {
        rank: 1,
        size: 2,
        job: "id".to_owned(),
        derived: true,
        terminated: false,
        holds_order: true,
        processors: None,
    });
    let json = manifest.to_json().unwrap();
    assert_eq!(parse(&json).unwrap(), manifest);
    assert!(matches!(parse(&json.replace("\"rank\": 1", "\"rank\": 0")), Err(Problem::Corrupt(Fault::Checksum))));
}
