//! Reads the descriptions of a trace's snapshots, and checks them against the threads' streams and schedules.
//!
//! A snapshot lies in an inputs file, so the checksum of that file covers its pages.

use super::{Recording, inputs_name};
use crate::compressed::Contents;
use crate::error::{Fault, ReadError};
use crate::reader::field;
use crate::saved_process::{self, Item, Items, Progress};
use crate::schedule::{Entries, Entry, Mark};
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// A verified snapshot.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// Index of the process image.
    pub process: u32,
    /// Where it was taken.
    pub mark: Mark,
    /// The ticket of the run that follows, if that belongs to the scheduler of the processes that share memory.
    pub shared_ticket: Option<u64>,
    /// The file that the starter runs.
    pub program: PathBuf,
    /// The threads that lived then. There is at least one.
    pub threads: Vec<Progress>,
    /// Its encoded items.
    pub description: Vec<u8>,
}

impl Snapshot {
    /// The index of the thread with which the restored process starts.
    pub fn first_thread(&self) -> u32 {
        self.threads[0].index
    }

    /// The number of events that the thread `index` had completed, or `None` if it did not exist yet.
    pub fn events_of(&self, recording: &Recording, index: u32) -> Option<u64> {
        if let Some(saved) = self.threads.iter().find(|saved| saved.index == index) {
            return Some(saved.events);
        }
        let thread = recording.thread(index)?;
        let mut child = thread;
        while let Some(parent) = child.parent {
            if let Some(saved) = self.threads.iter().find(|saved| saved.index == parent) {
                return (child.child_number < saved.children).then_some(thread.events);
            }
            child = recording.thread(parent)?;
        }
        Some(thread.events)
    }
}

impl Recording {
    /// The snapshots, those of one process in the order of time.
    pub fn snapshots(&self) -> &[Snapshot] {
        &self.snapshots
    }

    /// The snapshot at which the process image `index` begins, unless the trace has its start.
    pub fn restored_from(&self, index: u32) -> Option<&Snapshot> {
        let first = self.snapshots.iter().find(|snapshot| snapshot.process == index)?;
        self.thread(self.process(index)?.main_thread)?.restored_at().and(Some(first))
    }

    /// Adds a snapshot of `process`, whose inputs file has `inputs_bytes` bytes.
    ///
    /// # Errors
    /// [`Fault`] if the description is malformed, or contradicts the recording.
    pub fn add_snapshot(&mut self, process: u32, description: Vec<u8>, inputs_bytes: u64) -> Result<(), Fault> {
        if let Some(offset) = saved_process::first_fault(&description, inputs_bytes) {
            return Err(field("offset of an item of a snapshot", offset as u64));
        }
        let wrong = || field("process of a snapshot", process);
        let mut unsaved: BTreeSet<u32> = self.process(process).ok_or_else(wrong)?.threads.iter().copied().collect();
        let mut threads = Vec::new();
        let mut program = None;
        let mut marks = Vec::new();
        for item in Items(&description) {
            if let Item::Program(path) = item {
                program = Some(PathBuf::from(OsStr::from_bytes(path)));
            }
            let Item::Thread(saved, ..) = item else { continue };
            let misplaced = || field("thread of a snapshot", saved.index);
            let thread = unsaved.take(&saved.index).and_then(|index| self.thread(index)).ok_or_else(misplaced)?;
            if saved.events > thread.events
                || saved.clock > thread.clock
                || saved.stream_offset > thread.stream.len() as u64
            {
                // A recording that has stopped early may end before the snapshot.
                return if self.cut.is_some() { Ok(()) } else { Err(misplaced()) };
            }
            let mut entries =
                Entries::new(thread.schedule.get(saved.schedule_offset as usize..).ok_or_else(misplaced)?);
            match [entries.next(), entries.next()] {
                [Some(Entry::Mark(mark)), Some(Entry::Resume { ticket, is_shared, .. })] => {
                    marks.push((mark, is_shared.then_some(ticket)));
                }
                [None | Some(Entry::Mark(_) | Entry::Resume { .. }), _] => {}
                _ => return Err(misplaced()),
            }
            threads.push(saved);
        }
        let (mark, shared_ticket) = marks.into_iter().min_by_key(|(mark, _)| mark.time).ok_or_else(wrong)?;
        let is_later = |other: &Snapshot| other.process == process && other.mark.time >= mark.time;
        if !self.is_at_syscall_level(process) || self.snapshots.iter().any(is_later) {
            return Err(wrong());
        }
        self.snapshots.push(Snapshot {
            process,
            mark,
            shared_ticket,
            program: program.ok_or_else(wrong)?,
            threads,
            description,
        });
        Ok(())
    }

    pub(super) fn read_snapshots(&mut self, folder: &Path) -> Result<(), ReadError> {
        for entry in self.manifest.snapshots.clone() {
            let path = folder.join(inputs_name(entry.process));
            let unreadable = |error| ReadError::io(&path, error);
            let mut inputs = Contents::open(&path).map_err(unreadable)?;
            let description = inputs.read_range(entry.offset, entry.bytes).map_err(unreadable)?;
            self.add_snapshot(entry.process, description, inputs.bytes())
                .map_err(|fault| ReadError::new(&path, Some(entry.offset), fault.into()))?;
        }
        for process in self.processes() {
            let saved = self.restored_from(process.index).map_or(&[][..], |snapshot| &snapshot.threads);
            let restored =
                process.threads.iter().filter_map(|&index| Some((index, self.thread(index)?.restored_at()?)));
            if !restored.eq(saved.iter().map(|saved| (saved.index, saved.events))) {
                return Err(ReadError::new(
                    folder,
                    None,
                    field("process without its first snapshot", process.index).into(),
                ));
            }
        }
        Ok(())
    }
}
