//! The future pack as an unpacked folder, in which items are blanked and restored, and which the trials replay.

use crate::files::{Extent, Files, IN_MANIFEST};
use crate::patterns::{blank, is_blank};
use crate::records::data_name;
use crate::snapshots::Parts;
use relive_processes::private_folder;
use relive_store::file_store::copies;
use relive_store::solution::Solution;
use relive_store::{compression, packed};
use relive_trace::compressed::{self, PART_BYTES};
use relive_trace::derived::{DERIVED, DerivedOrder};
use relive_trace::layout::fatal::{CrashState, STATE_OFFSET};
use relive_trace::manifest::{FileEntry, MANIFEST, Manifest, Text};
use relive_trace::mpi::marks::REGENERATED;
use relive_trace::packed::Index;
use relive_trace::reader::checksum;
use relive_trace::recording::{Recording, inputs_name};
use relive_trace::saved_files;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// How the stage differs from the trace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Changes {
    pub(crate) blanked: BTreeSet<Extent>,
    /// The new checksums of writes, each with its place.
    pub(crate) checksums: Vec<(Extent, u32)>,
}

/// What earlier replays have found out. Its files are valid only for one recording, so each change has to write them anew.
#[derive(Debug)]
struct Learnt {
    solution: Option<Solution>,
    are_atomics_refuted: bool,
    keeps_failed_lookup: Option<bool>,
}

impl Learnt {
    fn read(folder: &Path, recording: &Recording) -> Self {
        Self {
            solution: Solution::read(folder, recording).ok().flatten(),
            are_atomics_refuted: DerivedOrder::are_atomics_refuted(folder, recording),
            keeps_failed_lookup: DerivedOrder::keeps_failed_lookup(folder, recording),
        }
    }

    fn write(&self, folder: &Path) -> io::Result<()> {
        if self.solution.is_none() && !self.are_atomics_refuted && self.keeps_failed_lookup.is_none() {
            return Ok(());
        }
        let recording = Recording::open(folder).map_err(io::Error::other)?;
        if self.are_atomics_refuted {
            DerivedOrder::refute_atomics(folder, &recording);
        }
        if let Some(is_kept) = self.keeps_failed_lookup {
            DerivedOrder::note_failed_lookup(folder, &recording, is_kept);
        }
        self.solution.iter().try_for_each(|solution| solution.save(folder, &recording))
    }
}

/// An unpacked copy of the trace whose `files` are given.
#[derive(Debug)]
pub(crate) struct Stage<'a> {
    pub(crate) folder: &'a Path,
    files: &'a Files,
    manifest: Manifest,
    learnt: Learnt,
    changes: Changes,
    /// The parts of the files that can be blanked.
    pub(crate) texts: Vec<Vec<Extent>>,
    /// The programs, libraries and other files that cannot.
    pub(crate) fixed: Vec<PathBuf>,
}

fn is_binary(path: &Path) -> io::Result<bool> {
    let mut magic = [0; 4];
    File::open(path)?.read_at(&mut magic, 0)?;
    Ok(&magic == b"\x7fELF")
}

/// What is left of `whole` without the `holes`.
fn without(whole: Extent, holes: &BTreeSet<Extent>) -> Vec<Extent> {
    let (mut left, mut start) = (Vec::new(), 0);
    for hole in holes.iter().filter(|hole| hole.file == whole.file) {
        left.push(whole.part(start..hole.offset.max(start)));
        start = start.max(hole.offset + hole.bytes);
    }
    left.push(whole.part(start..u64::MAX));
    left
}

impl<'a> Stage<'a> {
    /// Takes over `folder`, and removes the `dropped` snapshots from it. No trial would check those, and they hold whatever the
    /// program has made of its secrets.
    pub(crate) fn new(
        folder: &'a Path,
        files: &'a Files,
        recording: &Recording,
        dropped: &[Parts],
    ) -> io::Result<Self> {
        let mut manifest = recording.manifest.clone();
        manifest.scrubbed = true;
        manifest.snapshots.retain(|entry| dropped.iter().all(|snapshot| snapshot.entry != *entry));
        let holes =
            dropped.iter().flat_map(|snapshot| snapshot.pages.iter().copied().chain([snapshot.description])).collect();
        let learnt = Learnt::read(folder, recording);
        let (texts, fixed) = (Vec::new(), Vec::new());
        let mut stage = Self { folder, files, manifest, learnt, changes: Changes::default(), texts, fixed };
        for entry in folder.read_dir()?.collect::<io::Result<Vec<_>>>()? {
            let (name, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
            let is_copy = name.starts_with(saved_files::PREFIX) && !is_binary(&path)?;
            let is_recorded = path.extension().is_some_and(|ending| ending == "trace" || ending == "inputs");
            if is_recorded || is_copy || name == REGENERATED {
                let parts = without(files.whole(&name)?, &holes);
                if parts.len() > 1 || compressed::path_of(&path).exists() {
                    stage.expand(&path, &parts)?;
                }
                stage.texts.push(parts);
            } else if name == DERIVED {
                fs::remove_file(path)?;
            } else if path.is_file() && name != MANIFEST && !name.ends_with(compressed::SUFFIX) {
                stage.fixed.push(path);
            }
        }
        let root = packed::root(folder);
        let index = Index::read(folder)?.unwrap_or_default();
        stage
            .fixed
            .extend(index.files.iter().filter_map(|file| Some(packed::below(&root, file.paths.first()?.as_path()))));
        let mut changed: BTreeSet<u32> = holes.iter().map(|hole| hole.file).collect();
        // A register may hold a part of a secret.
        for process in recording.processes().filter(|process| process.crash_state != CrashState::default()) {
            let file = files.number(&data_name(process.index))?;
            stage.open(file)?.write_all_at(&[0; size_of::<CrashState>()], STATE_OFFSET as u64)?;
            changed.insert(file);
        }
        stage.seal(&changed, &files.of_manifest)?;
        Ok(stage)
    }

    /// Replaces the file at `path` by an uncompressed one with only these `parts`.
    fn expand(&self, path: &Path, parts: &[Extent]) -> io::Result<()> {
        for old in [path.to_owned(), compressed::path_of(path)].into_iter().filter(|old| old.exists()) {
            fs::remove_file(old)?;
        }
        let file = private_folder::create_file(path)?;
        file.set_len(parts.last().map_or(0, |last| last.offset + last.bytes))?;
        let mut parts = parts.iter().flat_map(|part| part.split(PART_BYTES as usize));
        parts.try_for_each(|part| file.write_all_at(&self.files.read(part)?, part.offset))
    }

    fn open(&self, file: u32) -> io::Result<File> {
        File::options().write(true).open(self.folder.join(self.files.name(file)))
    }

    /// Those `places` that still have some of their bytes.
    pub(crate) fn not_blanked(&self, mut places: Vec<Extent>) -> io::Result<Vec<Extent>> {
        places.sort_unstable();
        let mut left = Vec::new();
        for of_file in places.chunk_by(|one, other| one.file == other.file) {
            let file = File::open(self.folder.join(self.files.name(of_file[0].file)))?;
            for &place in of_file {
                let mut bytes = vec![0; place.bytes as usize];
                file.read_exact_at(&mut bytes, place.offset)?;
                left.extend((!is_blank(&bytes)).then_some(place));
            }
        }
        Ok(left)
    }

    /// Changes the manifest's texts that are no input of a replay.
    pub(crate) fn blank_notes(&mut self, blanked: impl Fn(&str) -> String) -> io::Result<()> {
        let Manifest { notes, interference, cut_off, .. } = &mut self.manifest;
        let texts = interference.iter_mut().map(|it| &mut it.text).chain(cut_off.iter_mut().map(|it| &mut it.name));
        texts.chain(notes).for_each(|text| *text = blanked(text));
        self.manifest.write(self.folder)
    }

    /// Undoes the last changes, and makes these.
    pub(crate) fn apply(&mut self, changes: &Changes) -> io::Result<()> {
        let before = std::mem::replace(&mut self.changes, changes.clone());
        let restored =
            before.blanked.difference(&changes.blanked).chain(before.checksums.iter().map(|(place, _)| place));
        let writes = restored.map(|place| (place, false)).chain(changes.blanked.iter().map(|place| (place, true)));
        let (mut of_manifest, mut changed) = (self.files.of_manifest.clone(), BTreeSet::new());
        let mut open: Option<(u32, File)> = None;
        let mut write = |place: Extent, bytes: &[u8]| {
            if place.file == IN_MANIFEST {
                of_manifest[place.offset as usize..][..bytes.len()].copy_from_slice(bytes);
                return Ok(());
            }
            changed.insert(place.file);
            let known = open.take().filter(|(number, _)| *number == place.file);
            let file = known.map_or_else(|| self.open(place.file), |(_, file)| Ok(file))?;
            open.insert((place.file, file)).1.write_all_at(bytes, place.offset)
        };
        for (place, is_blanked) in writes {
            for part in place.split(PART_BYTES as usize) {
                let mut bytes = self.files.read(part)?;
                if is_blanked {
                    blank(&mut bytes);
                }
                write(part, &bytes)?;
            }
        }
        changes.checksums.iter().try_for_each(|&(place, sum)| write(place, &sum.to_le_bytes()))?;
        self.seal(&changed, &of_manifest)
    }

    /// Updates the manifest and the checksums of the `changed` files.
    fn seal(&mut self, changed: &BTreeSet<u32>, mut of_manifest: &[u8]) -> io::Result<()> {
        let names: BTreeSet<&str> = changed.iter().map(|&file| self.files.name(file)).collect();
        let Manifest { command, environment, files, inputs, .. } = &mut self.manifest;
        let mut take = |skipped: usize, text: &mut Text| {
            let length = text.0.len();
            *text = OsString::from_vec(of_manifest[skipped..][..length].to_vec()).into();
            of_manifest = &of_manifest[skipped + length + 1..];
        };
        for word in command {
            take(0, word);
        }
        for (name, value) in environment {
            take(name.0.len() + 1, value);
        }
        let data = files.iter_mut().map(|entry| (data_name(entry.process), entry));
        for (name, entry) in data.chain(inputs.iter_mut().map(|entry| (inputs_name(entry.process), entry))) {
            if names.contains(name.as_str()) {
                *entry = FileEntry::new(entry.process, entry.bytes, checksum(File::open(self.folder.join(name))?)?);
            }
        }
        copies::update(self.folder, &names)?;
        self.manifest.write(self.folder)?;
        self.learnt.write(self.folder)
    }

    /// Compresses the long files again.
    pub(crate) fn finish(self) -> io::Result<()> {
        let Manifest { files, inputs, .. } = &self.manifest;
        let data = files.iter().map(|entry| data_name(entry.process));
        let mut names = data.chain(inputs.iter().map(|entry| inputs_name(entry.process)));
        names.try_for_each(|name| compression::finish(&self.folder.join(name)))
    }
}

/// Gives the copy in `folder` what earlier replays of the `original` have found out.
pub(crate) fn inherit(folder: &Path, original: &Path, recording: &Recording) -> io::Result<()> {
    Learnt::read(original, recording).write(folder)
}
