//! The launcher's side of the control block ([`relive_tape::control`]).

use crate::{LibraryError, Replay, Tape};
use relive_tape::control::{self as layout, Failure, slot};
use relive_tape::header::{Ending, Kind};
use rustix::fs::{MemfdFlags, memfd_create};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// A control block. Its slots are those of `tapes`.
#[derive(Debug)]
pub(crate) struct Control<'a> {
    file: File,
    tapes: Vec<&'a Tape>,
}

/// The replay progress of one tape, read from its slot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Progress<'a> {
    pub(crate) tape: &'a Tape,
    index: usize,
    pub(crate) done: u64,
    /// 0 until a process replays the tape.
    pub(crate) pid: u32,
    pub(crate) is_waiting: bool,
    pub(crate) ending: Ending,
}

impl Progress<'_> {
    pub(crate) fn is_drained(&self) -> bool {
        self.done >= self.tape.header.events
    }
}

/// A failure that a process has reported.
#[derive(Debug)]
pub(crate) struct Reported<'a> {
    pub(crate) failure: Failure,
    pub(crate) tape: Option<&'a Tape>,
    pub(crate) message: String,
}

fn put(block: &mut [u8], offset: usize, word: u64) {
    block[offset..offset + 8].copy_from_slice(&word.to_le_bytes());
}

fn word(block: &[u8], offset: usize) -> u64 {
    block[offset..].first_chunk().copied().map_or(0, u64::from_le_bytes)
}

/// Text from a recorded process, made safe for a terminal.
fn text(field: &[u8]) -> String {
    layout::text(field).replace(char::is_control, "?")
}

impl<'a> Control<'a> {
    pub(crate) fn for_recording(folder: &Path) -> Result<Self, LibraryError> {
        Self::create(folder, vec![0; layout::bytes(0)], Vec::new())
    }

    pub(crate) fn for_replay(replay: &Replay<'a>) -> Result<Self, LibraryError> {
        let trace = replay.trace;
        let mut tapes: Vec<&Tape> = trace.tapes().iter().collect();
        tapes.sort_by_key(|tape| tape.header.id);
        let endings: BTreeMap<u64, Ending> =
            trace.of_kind(Kind::Process).map(|it| (it.header.id, it.header.ending)).collect();
        let mut block = vec![0; layout::slot_at(tapes.len())];
        put(&mut block, layout::IS_REPLAY, 1);
        put(&mut block, layout::ALLOWS_OTHER_DATA, replay.allows_other_data.into());
        put(&mut block, layout::SLOT_COUNT, tapes.len() as u64);
        for (index, Tape { header, .. }) in tapes.iter().enumerate() {
            let of_process = endings.get(&header.process).copied().unwrap_or_default();
            let ending = if header.kind == Kind::Processor { of_process } else { header.ending };
            let fields = [
                (slot::ID, header.id),
                (slot::KIND, header.kind as u64),
                (slot::PART, header.part),
                (slot::PROCESS, header.process),
                (slot::PROGRAM, header.program),
                (slot::EVENTS, header.events),
                (slot::RECORDED_ENDING, ending.to_word()),
            ];
            for (field, value) in fields.into_iter().chain((slot::IDENTITY..).step_by(8).zip(header.identity)) {
                put(&mut block, layout::slot_at(index) + field, value);
            }
        }
        Self::create(trace.folder(), block, tapes)
    }

    fn create(folder: &Path, mut block: Vec<u8>, tapes: Vec<&'a Tape>) -> Result<Self, LibraryError> {
        let create = || {
            let path = folder.as_os_str().as_encoded_bytes();
            let field = block[layout::FOLDER].get_mut(..=path.len()).ok_or(io::ErrorKind::InvalidFilename)?;
            field[..path.len()].copy_from_slice(path);
            put(&mut block, layout::LAUNCHER, std::process::id().into());
            let file = File::from(memfd_create("relive-library", MemfdFlags::CLOEXEC)?);
            file.set_len(layout::bytes(tapes.len()) as u64)?;
            file.write_all_at(&block, 0)?;
            Ok(file)
        };
        Ok(Self { file: { create }().map_err(LibraryError::of("create the control block for", folder))?, tapes })
    }

    /// The value of [`layout::VARIABLE`] for the processes of the part with this name.
    pub(crate) fn variable(&self, part: &str) -> String {
        format!("{:016x}:/proc/{}/fd/{}", relive_tape::part_id(part), std::process::id(), self.file.as_raw_fd())
    }

    /// Reads a range of the block. The block is a memfd of fixed size, so reading and writing cannot fail.
    fn read(&self, field: std::ops::Range<usize>) -> Vec<u8> {
        let mut bytes = vec![0; field.len()];
        let _ = self.file.read_exact_at(&mut bytes, field.start as u64);
        bytes
    }

    /// Makes the replay append to the event log at `path`.
    pub(crate) fn set_event_log(&self, path: &Path) -> io::Result<()> {
        let path = path.as_os_str().as_encoded_bytes();
        if path.len() >= layout::EVENT_LOG.len() {
            return Err(io::ErrorKind::InvalidFilename.into());
        }
        self.file.write_all_at(path, layout::EVENT_LOG.start as u64)
    }

    pub(crate) fn set(&self, offset: usize, word: u64) {
        let _ = self.file.write_all_at(&word.to_le_bytes(), offset as u64);
    }

    pub(crate) fn reported(&self) -> Option<Reported<'a>> {
        let found = word(&self.read(layout::FAILURE..layout::FAILURE + 8), 0);
        let failure =
            [Failure::Diverged, Failure::Refused, Failure::Stopped].into_iter().find(|&it| it as u64 == found)?;
        let block = self.read(0..layout::MESSAGE.end);
        let tape = self.tapes.iter().copied().find(|tape| tape.header.id == word(&block, layout::FAILED_TAPE));
        Some(Reported { failure, tape, message: text(&block[layout::MESSAGE]) })
    }

    pub(crate) fn warning(&self) -> Option<String> {
        Some(text(&self.read(layout::WARNING))).filter(|warning| !warning.is_empty())
    }

    pub(crate) fn progress(&self) -> Vec<Progress<'a>> {
        let slots = self.read(layout::slot_at(0)..layout::slot_at(self.tapes.len()));
        let describe = |(index, (&tape, slot)): (usize, (&&'a Tape, &[u8; slot::BYTES]))| Progress {
            tape,
            index,
            done: word(slot, slot::DONE),
            pid: word(slot, slot::PID) as u32,
            is_waiting: word(slot, slot::WAITERS) != 0,
            ending: Ending::from_word(word(slot, slot::ENDING)),
        };
        self.tapes.iter().zip(slots.as_chunks::<{ slot::BYTES }>().0.iter()).enumerate().map(describe).collect()
    }

    /// The text in which the tape's thread or processor describes what it waits for.
    pub(crate) fn note(&self, progress: &Progress<'_>) -> String {
        let start = layout::note_at(progress.index, self.tapes.len());
        text(&self.read(start..start + layout::NOTE_BYTES))
    }
}
