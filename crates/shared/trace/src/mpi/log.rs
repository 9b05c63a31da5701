//! An MPI log that was read from a data file: verification, summaries, and the plan of a replay.

use super::entry::{Decoder, Entry};
use super::plan::match_bytes;
use super::{Envelope, Head};
use crate::error::Fault;
use crate::stream::ThreadStream;
use std::collections::BTreeMap;

/// The verified MPI log of one thread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    /// The state in which the thread left it.
    pub head: Head,
    entries: Vec<u8>,
}

/// What `MPI_Init` found in the recording.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The code of the library's `relive_mpi_table::Family`.
    pub family: u8,
    /// The rank in `MPI_COMM_WORLD`.
    pub rank: u32,
    /// The size of `MPI_COMM_WORLD`.
    pub size: u32,
    /// The start of what `MPI_Get_library_version` returned.
    pub version: String,
}

impl Log {
    /// Verifies the log of `thread`. `bytes` are the payloads of its chunks, in sequence.
    ///
    /// # Errors
    /// [`Fault`] if an entry is malformed or contradicts the head.
    pub fn parse(thread: u32, mut bytes: Vec<u8>) -> Result<Self, Fault> {
        let contradiction = |field, value| Err(Fault::Field { field, value });
        let Some(head) = Head::read(&bytes) else { return contradiction("size of an MPI log", bytes.len() as u64) };
        if head.finished.calls > head.started.calls {
            return contradiction("number of finished MPI calls", head.finished.calls);
        }
        bytes.drain(..super::HEAD_BYTES);
        let mut decoder = Decoder::new(&bytes);
        let mut failed = 0u64;
        while let Some(entry) = decoder.next_entry().map_err(|cause| Fault::Record { thread, cause })? {
            match entry {
                Entry::Failed { count, .. } => failed = failed.saturating_add(count),
                Entry::Match(post, _) if post.owner.is_none() && post.number >= head.wildcards => {
                    return contradiction("number of a wildcard receive", post.number);
                }
                _ => {}
            }
        }
        if failed > head.tests_failed {
            return contradiction("number of failed MPI tests", failed);
        }
        Ok(Self { head, entries: bytes })
    }

    /// Its entries in order.
    pub fn entries(&self) -> Decoder<'_> {
        Decoder::new(&self.entries)
    }

    /// Whether the thread was in an OpenMP team with other threads, or loaded `OpenBLAS`. The trace then lacks how
    /// those threads waited for each other.
    pub fn has_thread_pool(&self) -> bool {
        self.entries().any(|entry| matches!(entry, Entry::LastPosition(_)))
    }

    /// Bytes of its entries.
    pub fn bytes(&self) -> u64 {
        self.entries.len() as u64
    }

    /// What `MPI_Init` found, if this thread called it.
    pub fn identity(&self) -> Option<Identity> {
        let mut entries = self.entries().skip_while(|entry| !matches!(entry, Entry::Init { .. }));
        let (Entry::Init { family, rank, size }, Entry::Bytes(version)) = (entries.next()?, entries.next()?) else {
            return None;
        };
        Some(Identity { family, rank, size, version: String::from_utf8_lossy(version).into_owned() })
    }

    /// The error code and the time in milliseconds, if this thread called `MPI_Abort`.
    pub fn abort(&self) -> Option<(i32, u64)> {
        // MPI_Abort does not return, so most logs need not be decoded.
        let mut entries = self.entries().take_while(|_| self.head.is_inside_call());
        entries.find_map(|entry| if let Entry::Abort { code, time_ms } = entry { Some((code, time_ms)) } else { None })
    }
}

/// The receives that one thread posted, by post.
#[derive(Default)]
struct Posts {
    matches: Vec<(u64, Envelope)>,
    cancelled: Vec<u64>,
}

/// The plan of each thread that has a log, by thread index; [`super::plan::Prepared`] reads one.
pub fn write_plans<'a>(threads: impl Iterator<Item = &'a ThreadStream>) -> BTreeMap<u32, Vec<u8>> {
    let logs: Vec<(u32, &Log)> = threads.filter_map(|thread| Some((thread.index, thread.mpi.as_ref()?))).collect();
    let mut posts: BTreeMap<u32, Posts> = BTreeMap::new();
    for &(thread, log) in &logs {
        for entry in log.entries() {
            match entry {
                Entry::Match(post, envelope) => {
                    posts.entry(post.owner.unwrap_or(thread)).or_default().matches.push((post.number, envelope));
                }
                Entry::Cancelled(post) => {
                    posts.entry(post.owner.unwrap_or(thread)).or_default().cancelled.push(post.number);
                }
                _ => {}
            }
        }
    }
    logs.into_iter().map(|(thread, log)| (thread, plan_of(log, posts.remove(&thread).unwrap_or_default()))).collect()
}

fn plan_of(log: &Log, Posts { mut matches, mut cancelled }: Posts) -> Vec<u8> {
    matches.sort_by_key(|&(post, _)| post);
    cancelled.sort_unstable();
    let mut plan = log.head.to_bytes().to_vec();
    plan.extend([matches.len() as u64, cancelled.len() as u64].into_iter().flat_map(u64::to_le_bytes));
    plan.extend(matches.into_iter().flat_map(|(post, envelope)| match_bytes(post, envelope)));
    plan.extend(cancelled.into_iter().flat_map(u64::to_le_bytes));
    plan.extend_from_slice(&log.entries);
    plan
}
