//! Order traces of MPI jobs, kept in the tree: every later version must read the same from them.
//!
//! `golden/record_job.sh` recorded three ranks of `guests/mpi/completions.c` on MPICH. `job16.stdout` is what the ranks
//! printed in that run, so it says what the logs must hold without depending on the decoder. `job17` has two ranks of
//! `guests/mpi/openmp.c`.

use crate::golden::{GOLDEN, describe};
use relive_trace::job::{self, Job};
use relive_trace::manifest::{Outcome, Text};
use relive_trace::mpi::entry::Entry;
use relive_trace::mpi::plan::Prepared;
use relive_trace::mpi::{Envelope, Log, write_plans};
use relive_trace::recording::Recording;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use twox_hash::XxHash3_64;

fn folder() -> PathBuf {
    Path::new(GOLDEN).join("job16")
}

fn open(rank: u32) -> Recording {
    Recording::open(&job::rank_folder(&folder(), rank)).unwrap()
}

fn main_log(recording: &Recording) -> &Log {
    recording.thread(0).unwrap().mpi.as_ref().expect("the main thread calls MPI")
}

/// The words that the ranks printed in the phases whose label starts with `phase`.
fn printed(phase: &str) -> Vec<String> {
    let output = fs::read_to_string(folder().with_extension("stdout")).unwrap();
    let lines = output.lines().filter(|line| line.starts_with(phase));
    lines.flat_map(|line| line.split(' ').skip(2)).map(str::to_owned).collect()
}

/// The id of an MPI function, as the schema defines it.
fn function_id(name: &str) -> u32 {
    name.bytes().fold(0x811C_9DC5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

#[test]
fn the_job_of_version_16_reads_as_ever() {
    check_description(&folder());
}

#[test]
fn the_hybrid_job_of_version_17_reads_as_ever() {
    let folder = Path::new(GOLDEN).join("job17");
    check_description(&folder);
    let recording = Recording::open(&job::rank_folder(&folder, 0)).unwrap();
    for thread in recording.threads() {
        let log = thread.mpi.as_ref().expect("each thread has been in a team");
        assert!(
            log.entries().any(|entry| matches!(entry, Entry::After { thread: other, .. } if other != thread.index))
        );
        // Each thread of the guest runs one `rdtsc` and one `rdtscp`.
        assert_eq!(log.entries().filter(|entry| matches!(entry, Entry::Number { series: 15, .. })).count(), 2);
    }
}

fn check_description(folder: &Path) {
    let mut found = String::new();
    for rank in job::ranks_in(folder) {
        let recording = Recording::open(&job::rank_folder(folder, rank)).unwrap();
        let log = main_log(&recording);
        write!(found, "rank {rank}\n{}{:?}\n", describe(&recording), log.head).unwrap();
        let entries: Vec<_> = log.entries().map(|entry| format!("  {entry:?}\n")).collect();
        let hash = XxHash3_64::oneshot(entries.concat().as_bytes());
        writeln!(found, "{} entries in {} bytes, hash {hash:016x}; the first:", entries.len(), log.bytes()).unwrap();
        found += &entries[..8].concat();
    }
    let expected = fs::read_to_string(folder.with_extension("txt")).unwrap();
    assert!(found == expected, "{}.txt should be:\n{found}", folder.display());
}

#[test]
fn the_job_and_its_ranks_agree() {
    let job = Job::read(&folder()).unwrap().unwrap();
    assert_eq!((job.format, job.outcome), (16, Some(Outcome::Exited(0))));
    assert_eq!(job.words, [Some("mpiexec.mpich"), Some("-n"), Some("3"), None].map(|word| word.map(Text::from)));
    assert_eq!(job::ranks_in(&folder()), [0, 1, 2]);
    let id = open(0).manifest.mpi.unwrap().job;
    for rank in 0..3 {
        let recording = open(rank);
        let (member, log) = (recording.manifest.mpi.as_ref().unwrap(), main_log(&recording));
        assert_eq!((member.rank, member.size, &member.job), (rank, 3, &id));
        assert!(!member.derived && !member.terminated && !recording.manifest.environment_recorded);
        let identity = log.identity().unwrap();
        assert_eq!((identity.family, identity.rank, identity.size), (2, rank, 3));
        assert!(identity.version.starts_with("MPICH"), "{identity:?}");
        assert_eq!((log.head.finished.function, log.head.is_inside_call()), (function_id("Finalize"), false));
    }
}

#[test]
fn the_logs_hold_the_messages_that_the_ranks_printed() {
    let matches = |rank| -> Vec<_> {
        let recording = open(rank);
        let plans = write_plans(recording.threads());
        let mut prepared = Prepared::read(&plans[&0]).unwrap();
        let found = (0..prepared.head.wildcards).filter_map(|post| prepared.matched(post));
        found.map(|Envelope { source, tag }| format!("{source}.{tag}")).collect()
    };
    assert_eq!(matches(1), printed("persistent"));
    assert!(matches(2).is_empty(), "rank 2 posts no wildcard receive");
    // The last two phases of rank 0. Messages with tag 2 are too long for its buffer.
    let last = [printed("cancel-free"), printed("truncated")].concat();
    let last: Vec<_> = last.iter().map(|word| word.replace("truncated", "2")).collect();
    assert_eq!(last.len(), 48);
    assert!(matches(0).ends_with(&last));
}

#[test]
fn the_logs_hold_the_cancellations_and_failed_tests_that_rank_0_printed() {
    let recording = open(0);
    let log = main_log(&recording);
    let cancel_phases = ["cancel-wildcard", "cancel-fixed", "cancel-persistent"].map(printed).concat();
    // "x" stands for a cancelled receive. The phase "cancel-free" cancels one more without printing it.
    let cancelled = cancel_phases.iter().filter(|word| *word == "x").count() + 1;
    assert_eq!(log.entries().filter(|entry| matches!(entry, Entry::Cancelled(_))).count(), cancelled);
    // "f7" stands for seven failed tests. Besides these, one `MPI_Iprobe` fails before each `MPI_Cancel`.
    let failed: u64 = printed("").iter().filter_map(|word| word.strip_prefix('f')?.parse::<u64>().ok()).sum();
    assert_eq!(log.head.tests_failed, failed + cancel_phases.len() as u64);
}
