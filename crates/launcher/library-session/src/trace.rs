//! A trace of the library level, read into memory and verified.

use crate::LibraryError;
use relive_processes::launch::supervise::Outcome;
use relive_tape::header::{self, Header, Kind};
use relive_tape::{access, part_id, rpc};
use relive_trace::library::{self, Part};
use relive_trace::reader::checksum;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// One tape.
#[derive(Debug)]
pub struct Tape {
    /// Its header. For a thread, `events` has been counted from the records.
    pub header: Header,
    /// Its records, all of which decode.
    pub records: Vec<u8>,
}

/// All parts and tapes in a folder.
#[derive(Debug)]
pub struct LibraryTrace {
    folder: PathBuf,
    parts: Vec<Part>,
    /// Sorted by part, program and name.
    tapes: Vec<Tape>,
    /// For the id of each process: its number, which is its position among the processes.
    numbers: BTreeMap<u64, usize>,
}

/// The contents of a tape file.
pub(crate) struct TapeFile {
    pub(crate) name: String,
    pub(crate) header: Header,
    /// The header and the records.
    pub(crate) bytes: Vec<u8>,
}

impl TapeFile {
    /// The names of the tapes in `folder`.
    pub(crate) fn names_in(folder: &Path) -> Result<Vec<String>, LibraryError> {
        let entries = fs::read_dir(folder).map_err(LibraryError::of("read", folder))?.flatten();
        Ok(entries
            .filter_map(|entry| entry.file_name().into_string().ok())
            .filter(|name| name.ends_with(header::SUFFIX))
            .collect())
    }

    /// Reads a tape. Returns `None` if its writer had not yet written the header.
    pub(crate) fn read(folder: &Path, name: String) -> Result<Option<Self>, LibraryError> {
        let path = folder.join(&name);
        let mut bytes = fs::read(&path).map_err(LibraryError::of("read", &path))?;
        if bytes.is_empty() {
            return Ok(None);
        }
        let parsed =
            Header::parse(&bytes).ok().filter(|(header, _)| name == format!("{:016x}{}", header.id, header::SUFFIX));
        let (header, _) = parsed.ok_or(LibraryError::Damaged { path, why: "the tape is damaged or cut short" })?;
        bytes.truncate(header::BYTES + header.length as usize);
        Ok(Some(Self { name, header, bytes }))
    }

    pub(crate) fn checksum(&self) -> String {
        format!("{:016x}", checksum(&self.bytes[..]).unwrap_or_default())
    }

    fn decoded(mut self, folder: &Path) -> Result<Tape, LibraryError> {
        let records = self.bytes.split_off(header::BYTES);
        let events = match self.header.kind {
            Kind::Process => Ok(0),
            Kind::Thread => access::records(&records).try_fold(0, |count, record| record.map(|_| count + 1)),
            Kind::Processor => {
                rpc::decode(&records).try_for_each(|record| record.map(drop)).map(|()| self.header.events)
            }
        };
        let damaged = |_| LibraryError::Damaged { path: folder.join(&self.name), why: "a record is malformed" };
        Ok(Tape { header: Header { events: events.map_err(damaged)?, ..self.header }, records })
    }
}

impl LibraryTrace {
    /// Reads the manifests of the parts in `folder`, in the order of their start.
    ///
    /// # Errors
    /// [`LibraryError`] if one is damaged, or if there is none.
    pub fn read_parts(folder: &Path) -> Result<Vec<Part>, LibraryError> {
        let mut parts =
            library::manifests_in(folder).iter().map(|path| Part::read(path)).collect::<Result<Vec<_>, _>>()?;
        if parts.is_empty() {
            return Err(LibraryError::Damaged { path: folder.to_owned(), why: "it has no manifest" });
        }
        parts.sort_by_key(|part| part.started_ms);
        Ok(parts)
    }

    /// Reads the trace in `folder`.
    ///
    /// # Errors
    /// [`LibraryError`] if a file is missing or damaged, or if two parts have a processor of the same name.
    pub fn open(folder: &Path) -> Result<Self, LibraryError> {
        let parts = Self::read_parts(folder)?;
        let damaged = |name: &str, why| LibraryError::Damaged { path: folder.join(name), why };
        let mut missing: BTreeSet<&String> = parts.iter().flat_map(|part| part.tapes.keys()).collect();
        let mut tapes = Vec::new();
        for name in TapeFile::names_in(folder)? {
            let Some(file) = TapeFile::read(folder, name)? else { continue };
            let owner = parts.iter().position(|part| part_id(&part.name) == file.header.part);
            let owner = owner.ok_or_else(|| damaged(&file.name, "the manifest of the tape's part is missing"))?;
            let part = &parts[owner];
            if let Some(other) =
                parts.iter().find(|other| other.name != part.name && other.tapes.contains_key(&file.name))
            {
                let (name, parts) = (file.header.name().to_owned(), [other.name.clone(), part.name.clone()]);
                return Err(LibraryError::SameName { folder: folder.to_owned(), name, parts });
            }
            match part.tapes.get(&file.name) {
                Some(sum) if *sum != file.checksum() => return Err(damaged(&file.name, "the tape has been changed")),
                // A process that outlived the recording created this tape at the last moment.
                None if part.outcome.is_some() => continue,
                _ => missing.remove(&file.name),
            };
            tapes.push((owner, file.decoded(folder)?));
        }
        if let Some(name) = missing.first() {
            return Err(damaged(name, "the tape is missing"));
        }
        tapes.sort_by_cached_key(|(owner, Tape { header, .. })| {
            let path: Vec<u64> = header.name().split('.').filter_map(|number| number.parse().ok()).collect();
            (*owner, header.program, header.kind == Kind::Processor, path, header.kind, header.name)
        });
        let tapes: Vec<Tape> = tapes.into_iter().map(|(_, tape)| tape).collect();
        let numbers = tapes.iter().filter(|tape| tape.header.kind == Kind::Process).map(|tape| tape.header.id).zip(0..);
        Ok(Self { folder: folder.to_owned(), numbers: numbers.collect(), parts, tapes })
    }

    /// Checks that every processor which another one has talked to is in the trace.
    ///
    /// # Errors
    /// [`LibraryError::MissingProcessor`].
    pub fn check_processors(&self) -> Result<(), LibraryError> {
        let present: BTreeSet<&str> = self.of_kind(Kind::Processor).map(|tape| tape.header.name()).collect();
        for tape in self.of_kind(Kind::Processor) {
            let mut peers = rpc::decode(&tape.records).flatten().filter_map(|record| match record {
                rpc::Record::Admitted { request, .. } => Some(request.processor),
                rpc::Record::Peer(name) => Some(name),
                _ => None,
            });
            if let Some(name) = peers.find(|name| !present.contains(name.as_str())) {
                let peer = tape.header.name().to_owned();
                return Err(LibraryError::MissingProcessor { folder: self.folder.clone(), name, peer });
            }
        }
        Ok(())
    }

    /// The trace's folder.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The parts, in the order of their start.
    pub fn parts(&self) -> &[Part] {
        &self.parts
    }

    /// The part with this name, or all parts.
    ///
    /// # Errors
    /// [`LibraryError::NoSuchPart`].
    pub fn select(&self, name: Option<&str>) -> Result<Vec<&Part>, LibraryError> {
        let selected: Vec<_> = self.parts.iter().filter(|part| name.is_none_or(|name| part.name == name)).collect();
        if selected.is_empty() {
            let known = self.parts.iter().map(|part| format!("`{}`", part.name)).collect::<Vec<_>>().join(", ");
            let (folder, name) = (self.folder.clone(), name.unwrap_or_default().to_owned());
            return Err(LibraryError::NoSuchPart { folder, name, known });
        }
        Ok(selected)
    }

    /// All tapes.
    pub fn tapes(&self) -> &[Tape] {
        &self.tapes
    }

    /// The tapes of one kind. Processes come in the order of their numbers.
    pub fn of_kind(&self, kind: Kind) -> impl Iterator<Item = &Tape> {
        self.tapes.iter().filter(move |tape| tape.header.kind == kind)
    }

    /// The number of the process that `tape` belongs to.
    pub fn process_number(&self, tape: &Tape) -> usize {
        self.numbers.get(&tape.header.process).copied().unwrap_or(self.numbers.len())
    }

    /// Names the owner of a tape for a message.
    pub fn describe(&self, tape: &Tape) -> String {
        let (name, process) = (tape.header.name().escape_debug(), self.process_number(tape));
        match tape.header.kind {
            Kind::Process => format!("process {process}"),
            Kind::Thread => format!("thread {name} of process {process}"),
            Kind::Processor => format!("processor `{name}`"),
        }
    }

    /// The exit status for `parts` together: that of the first one that failed.
    pub fn exit_status(parts: &[&Part]) -> u8 {
        let status = |outcome| Outcome::from(outcome).exit_status();
        // A server that the user has stopped has not failed, and must not hide the status of its client.
        let counts = |part: &&&Part| part.interrupted.is_none() || parts.iter().all(|part| part.interrupted.is_some());
        parts.iter().filter(counts).filter_map(|part| part.outcome).map(status).find(|&status| status != 0).unwrap_or(0)
    }
}
