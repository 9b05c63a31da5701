//! The derived order: for each thread, which events of other threads its events wait for. A replay derives it, and it
//! is saved as `derived.order` in the trace folder.
//!
//! It is only an optimisation. A file that does not match its recording exactly is rejected, and the replay follows the
//! timestamps. An accepted order can't deadlock: every wait leads to a smaller timestamp, or to an equal one (readers
//! of one lock are not ordered) without forming a cycle.
//!
//! ```text
//! magic 8 · version u32 · thread count u32 · digest of the recording 16
//! per thread: index u32 · bytes u64 · waits (`record::Record::Wait`)
//! checksum of all before u64 (XXH3)
//! ```

use crate::compressed::Contents;
use crate::error::ReadError;
use crate::layout::{FORMAT_VERSION, READABLE, end};
use crate::manifest::create_private;
use crate::reader::{DataFile, Series};
use crate::record::{EVENTS_BEFORE, Record, TIMED_WAITS, encode};
use crate::recording::Recording;
use crate::stream::{Records, TimeCursor, TimeIndex};
use relive_spool::{Bytes, Writer};
use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};
use std::fs;
use std::hash::Hasher;
use std::io::{self, Write};
use std::path::Path;
use twox_hash::XxHash3_64;

/// File name of the derived order in the trace folder.
pub const DERIVED: &str = "derived.order";
/// Name of the file that marks a recording whose derived order led to a divergence. It holds the recording's digest.
pub const INVALIDATED: &str = "derived.refuted";
/// The file whose presence says that a replay has matched the recording only without its atomic events.
pub const ATOMICS_REFUTED: &str = "atomics.refuted";
/// The file that says whether the recording replays only with the error of a failed lookup in the program's heap.
pub const FAILED_LOOKUP: &str = "lookup.failed";
/// First bytes of the file.
pub const DERIVED_MAGIC: [u8; 8] = *b"RLVORDR\x01";
const HEAD_BYTES: usize = 32;
const SUM_BYTES: usize = 8;

/// A derived order that has been checked against its recording.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DerivedOrder {
    digest: u128,
    waits: BTreeMap<u32, Bytes>,
}

/// Why a derived order can't be used. The replay then follows the timestamps.
#[derive(Debug, thiserror::Error)]
pub enum DerivedError {
    /// No order has been derived yet.
    #[error("no derived order")]
    Missing,
    /// The file can't be read.
    #[error("read the derived order: {0}")]
    Io(io::Error),
    /// The file is malformed or fails its checksum.
    #[error("the derived order is corrupt")]
    Corrupt,
    /// The file has an unsupported format version.
    #[error("the derived order has an unsupported format version")]
    Version,
    /// The file belongs to another recording.
    #[error("the derived order belongs to another recording")]
    OtherRecording,
    /// One of the `learn-p*.trace` files can't be read.
    #[error(transparent)]
    WaitFile(#[from] ReadError),
    /// The replay ran out of space while it wrote the order.
    #[error("the derived order is incomplete")]
    Incomplete,
    /// A wait that contradicts the recording.
    #[error("the derived order contradicts the recording: event {event} of thread {thread} can't wait for {other}")]
    Contradiction {
        /// The waiting thread.
        thread: u32,
        /// The number of the waiting event.
        event: u64,
        /// The thread it would wait for.
        other: u32,
    },
}

impl DerivedOrder {
    /// Merges the `learn-p*.trace` files that a replay of `recording` wrote.
    ///
    /// # Errors
    /// [`DerivedError`] if a file can't be read or contradicts the recording.
    pub fn from_wait_files<'p>(
        recording: &Recording,
        files: impl IntoIterator<Item = &'p Path>,
    ) -> Result<Self, DerivedError> {
        let times = time_indexes(recording);
        let mut waits = BTreeMap::new();
        for path in files {
            let file = DataFile::open(path, Series::Derived)?;
            if file.header.end == end::STOPPED {
                return Err(DerivedError::Incomplete);
            }
            for thread in file.threads {
                if waits.insert(thread.index, with_event_counts(&thread.stream, &times)?).is_some() {
                    return Err(DerivedError::Corrupt);
                }
            }
        }
        Self { digest: recording.digest(), waits }.checked_by(&times)
    }

    /// Builds an order from each thread's list of (own event number, other thread, its event count), sorted by event
    /// number.
    ///
    /// # Errors
    /// [`DerivedError::Contradiction`] if a wait contradicts the recording.
    pub fn from_waits(
        recording: &Recording,
        threads: impl IntoIterator<Item = (u32, Vec<(u64, u32, u64)>)>,
    ) -> Result<Self, DerivedError> {
        let mut waits = BTreeMap::new();
        for (index, list) in threads {
            let stream: &mut Vec<u8> = waits.entry(index).or_default();
            let mut at = 0;
            for (event, thread, events) in list {
                let steps = event.checked_sub(at).ok_or(DerivedError::Corrupt)?;
                stream.extend_from_slice(encode(steps, Record::Wait { thread, events }).as_bytes());
                at = event;
            }
        }
        let waits = waits.into_iter().map(|(index, stream)| (index, stream.into())).collect();
        Self { digest: recording.digest(), waits }.checked(recording)
    }

    /// Reads the order in `folder`, which must belong to `recording`.
    ///
    /// # Errors
    /// [`DerivedError`]. No error is fatal: the replay can still follow the timestamps.
    pub fn read(folder: &Path, recording: &Recording) -> Result<Self, DerivedError> {
        match Contents::open(&folder.join(DERIVED)).and_then(Contents::expand) {
            Ok(bytes) => Self::from_bytes(&bytes, recording),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(DerivedError::Missing),
            Err(error) => Err(DerivedError::Io(error)),
        }
    }

    /// Whether an earlier replay diverged with a derived order but not in timestamp order. The program then depends on
    /// an order that was recorded only by chance, so deriving the order again is pointless.
    pub fn is_invalidated(folder: &Path, recording: &Recording) -> bool {
        fs::read(folder.join(INVALIDATED)).is_ok_and(|digest| digest == recording.digest().to_le_bytes())
    }

    /// Deletes the derived order and makes [`DerivedOrder::is_invalidated`] true. If the trace is read-only, each
    /// replay has to find this out again.
    pub fn invalidate(folder: &Path, recording: &Recording) {
        let _ = fs::remove_file(folder.join(DERIVED));
        let written = create_private(&folder.join(INVALIDATED));
        let _ = written.and_then(|mut file| file.write_all(&recording.digest().to_le_bytes()));
    }

    /// Whether [`DerivedOrder::refute_atomics`] was called for this recording.
    pub fn are_atomics_refuted(folder: &Path, recording: &Recording) -> bool {
        fs::read(folder.join(ATOMICS_REFUTED)).is_ok_and(|digest| digest == recording.digest().to_le_bytes())
    }

    /// Notes that the recording replays only without its atomic events. If the trace is read-only, each replay has to
    /// find this out again.
    pub fn refute_atomics(folder: &Path, recording: &Recording) {
        let written = create_private(&folder.join(ATOMICS_REFUTED));
        let _ = written.and_then(|mut file| file.write_all(&recording.digest().to_le_bytes()));
    }

    /// What [`DerivedOrder::note_failed_lookup`] has noted for this recording, if it was called.
    pub fn keeps_failed_lookup(folder: &Path, recording: &Recording) -> Option<bool> {
        let bytes = fs::read(folder.join(FAILED_LOOKUP)).ok()?;
        Some(bytes.strip_prefix(&recording.digest().to_le_bytes())? == [1])
    }

    /// Notes whether the recording needs the error of a failed lookup in the program's heap. If the trace is read-only,
    /// each replay has to find this out again.
    pub fn note_failed_lookup(folder: &Path, recording: &Recording, is_kept: bool) {
        let bytes = [&recording.digest().to_le_bytes()[..], &[is_kept.into()]].concat();
        let _ = create_private(&folder.join(FAILED_LOOKUP)).and_then(|mut file| file.write_all(&bytes));
    }

    /// Reads an order from memory.
    ///
    /// # Errors
    /// As [`DerivedOrder::read`].
    pub fn parse(bytes: &[u8], recording: &Recording) -> Result<Self, DerivedError> {
        Self::from_bytes(&bytes.to_vec().into(), recording)
    }

    fn from_bytes(bytes: &Bytes, recording: &Recording) -> Result<Self, DerivedError> {
        let order = Self::decode(bytes)?;
        if order.digest != recording.digest() {
            return Err(DerivedError::OtherRecording);
        }
        order.checked(recording)
    }

    fn decode(bytes: &Bytes) -> Result<Self, DerivedError> {
        let corrupt = || DerivedError::Corrupt;
        let (body, sum) = bytes.split_last_chunk::<SUM_BYTES>().ok_or_else(corrupt)?;
        let mut hash = XxHash3_64::new();
        bytes.each_block_in(0..body.len(), |block| hash.write(block));
        if hash.finish() != u64::from_le_bytes(*sum) {
            return Err(DerivedError::Corrupt);
        }
        let (head, mut rest) = body.split_first_chunk::<HEAD_BYTES>().ok_or_else(corrupt)?;
        if head[..8] != DERIVED_MAGIC {
            return Err(DerivedError::Corrupt);
        }
        let version = u32::from_le_bytes([head[8], head[9], head[10], head[11]]);
        if !READABLE.contains(&version) {
            return Err(DerivedError::Version);
        }
        let count = u32::from_le_bytes([head[12], head[13], head[14], head[15]]);
        let digest = u128::from_le_bytes(*head.last_chunk().ok_or_else(corrupt)?);
        let mut waits = BTreeMap::new();
        for _ in 0..count {
            let (index, after) = rest.split_first_chunk::<4>().ok_or_else(corrupt)?;
            let (length, after) = after.split_first_chunk::<8>().ok_or_else(corrupt)?;
            let (stream, after) = after.split_at_checked(u64::from_le_bytes(*length) as usize).ok_or_else(corrupt)?;
            let end = body.len() - after.len();
            let mut copy = Writer::expecting(stream.len());
            bytes.each_block_in(end - stream.len()..end, |block| copy.push(block));
            if waits.insert(u32::from_le_bytes(*index), copy.finish()).is_some() {
                return Err(DerivedError::Corrupt);
            }
            rest = after;
        }
        if rest.is_empty() { Ok(Self { digest, waits }) } else { Err(DerivedError::Corrupt) }
    }

    /// Encodes the order as the contents of its file.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.encode(&mut |part| bytes.extend_from_slice(part));
        bytes
    }

    fn encode(&self, write: &mut dyn FnMut(&[u8])) {
        let mut hash = XxHash3_64::new();
        let mut put = |part: &[u8]| {
            hash.write(part);
            write(part);
        };
        put(&DERIVED_MAGIC);
        put(&FORMAT_VERSION.to_le_bytes());
        put(&(self.waits.len() as u32).to_le_bytes());
        put(&self.digest.to_le_bytes());
        for (index, stream) in &self.waits {
            put(&index.to_le_bytes());
            put(&(stream.len() as u64).to_le_bytes());
            stream.each_block(&mut put);
        }
        write(&hash.finish().to_le_bytes());
    }

    /// Writes the order into `folder`, atomically replacing an earlier one.
    ///
    /// # Errors
    /// Any I/O error; the earlier order then stays.
    pub fn write(&self, folder: &Path) -> io::Result<()> {
        let temporary = folder.join(".derived.order.new");
        let mut file = io::BufWriter::new(create_private(&temporary)?);
        let mut written = Ok(());
        self.encode(&mut |part| {
            if written.is_ok() {
                written = file.write_all(part);
            }
        });
        written.and_then(|()| file.flush())?;
        fs::rename(&temporary, folder.join(DERIVED)).inspect_err(|_| {
            let _ = fs::remove_file(&temporary);
        })
    }

    /// The encoded waits of a thread, as the plan stores them.
    pub fn waits(&self, thread: u32) -> &Bytes {
        self.waits.get(&thread).unwrap_or(const { &Bytes::EMPTY })
    }

    /// Number of waits over all threads.
    pub fn count(&self) -> usize {
        let count = |stream: &Bytes| {
            let mut decoder = Records::new(stream);
            std::iter::from_fn(|| decoder.next_record().ok().flatten()).count()
        };
        self.waits.values().map(count).sum()
    }

    fn checked(self, recording: &Recording) -> Result<Self, DerivedError> {
        self.checked_by(&time_indexes(recording))
    }

    fn checked_by(self, times: &TimeIndexes<'_>) -> Result<Self, DerivedError> {
        let mut equal = Vec::new();
        for (&index, stream) in &self.waits {
            check_thread(index, stream, times, &mut equal)?;
        }
        equal.sort_unstable();
        for same_time in equal.chunk_by(|a, b| a.time == b.time) {
            check_no_cycle(same_time)?;
        }
        Ok(self)
    }
}

type TimeIndexes<'a> = BTreeMap<u32, TimeIndex<'a>>;

fn time_indexes(recording: &Recording) -> TimeIndexes<'_> {
    recording.threads().map(|thread| (thread.index, thread.index())).collect()
}

/// Turns the waits for [`EVENTS_BEFORE`] a timestamp into waits for a number of events.
fn with_event_counts(stream: &Bytes, times: &TimeIndexes<'_>) -> Result<Bytes, DerivedError> {
    let mut counted = Writer::expecting(stream.len());
    let mut cursors = BTreeMap::new();
    let mut decoder = Records::new(stream);
    let mut distance = 0u64;
    while let Some((steps, record)) = decoder.next_record().map_err(|_| DerivedError::Corrupt)? {
        let Record::Wait { thread, mut events } = record else { return Err(DerivedError::Corrupt) };
        distance = distance.checked_add(steps).ok_or(DerivedError::Corrupt)?;
        if events & (TIMED_WAITS | EVENTS_BEFORE) == EVENTS_BEFORE {
            let last_time = (events - EVENTS_BEFORE).saturating_sub(1);
            let index = times.get(&thread).ok_or(DerivedError::Corrupt)?;
            events = cursors.entry(thread).or_insert_with(|| index.cursor()).events_until(last_time);
        }
        if events > 0 {
            counted.push(encode(std::mem::take(&mut distance), Record::Wait { thread, events }).as_bytes());
        }
    }
    Ok(counted.finish())
}

/// A wait for an event with the same timestamp.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Equal {
    time: u64,
    thread: u32,
    event: u64,
    other: u32,
}

/// A thread for which another one waits.
struct Awaited<'a> {
    cursor: TimeCursor<'a>,
    /// The number of its latest event that a checked wait names.
    last: u64,
}

/// Checks that each wait of a thread leads from a recorded event to one with a smaller or equal timestamp. Waits of the
/// latter kind are added to `equal`.
fn check_thread(
    thread: u32,
    stream: &Bytes,
    times: &TimeIndexes<'_>,
    equal: &mut Vec<Equal>,
) -> Result<(), DerivedError> {
    let mut own = times.get(&thread).map(TimeIndex::cursor);
    let mut others: BTreeMap<u32, Awaited<'_>> = BTreeMap::new();
    let mut decoder = Records::new(stream);
    let mut event = 0u64;
    while let Some((steps, record)) = decoder.next_record().map_err(|_| DerivedError::Corrupt)? {
        let Record::Wait { thread: other, events } = record else { return Err(DerivedError::Corrupt) };
        event = event.checked_add(steps).ok_or(DerivedError::Corrupt)?;
        // Timestamps can't validate a wait for another thread's timed waits. If such a wait never ends, the replay
        // detects that.
        if events & TIMED_WAITS != 0 && other != thread && times.contains_key(&other) {
            continue;
        }
        let waiting = own.as_mut().and_then(|own| own.time(event));
        let contradiction = || DerivedError::Contradiction { thread, event, other };
        let last = events.checked_sub(1).ok_or_else(contradiction)?;
        let awaited = match others.entry(other) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                new.insert(Awaited { cursor: times.get(&other).ok_or_else(contradiction)?.cursor(), last })
            }
        };
        // An earlier wait implies this one. To move back, the cursor would decode thousands of records of a long stream.
        if last < awaited.last && waiting.is_some() {
            continue;
        }
        awaited.last = last;
        match (waiting, awaited.cursor.time(last)) {
            (Some(time), Some(before)) if before < time => {}
            (Some(time), Some(same)) if same == time && other != thread => {
                equal.push(Equal { time, thread, event, other });
            }
            _ => return Err(contradiction()),
        }
    }
    Ok(())
}

/// Checks that waits among equal timestamps form no cycle. A thread has at most one event with a given timestamp, so
/// threads represent events here.
fn check_no_cycle(waits: &[Equal]) -> Result<(), DerivedError> {
    let mut left = waits.to_vec();
    while let Some(&Equal { thread, event, other, .. }) = left.first() {
        let waiting: BTreeSet<u32> = left.iter().map(|wait| wait.thread).collect();
        let before = left.len();
        left.retain(|wait| waiting.contains(&wait.other));
        if left.len() == before {
            return Err(DerivedError::Contradiction { thread, event, other });
        }
    }
    Ok(())
}
