//! `relive pack`: writes a trace and every file that its replay needs into one compressed file.
//!
//! The trace lists which files of this machine it needs. For one that has changed, the saved copy is packed.
//! `relive_trace::packed` describes the file format.

mod collect;
pub(crate) mod recorded_files;
mod write;

use crate::packed::{self, PackedError};
use crate::saved_files::{self, ImageFiles, SavedFiles, is_loader_file};
use crate::source_facts;
use crate::unpack::{archive, is_member};
use collect::Collection;
use relive_processes::draft::{Draft, folder_of};
use relive_processes::private_folder::{self, FILE_MODE};
use relive_trace::error::ReadError;
use relive_trace::manifest::Manifest;
use relive_trace::opened::{self, FOUND_ONLY, OPENED};
use relive_trace::packed::{Index, PackedFile};
use relive_trace::reader::checksum;
use relive_trace::recording::Recording;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread;

/// Statistics of a packed trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PackStats {
    /// The total size of the trace and its files before compression, in bytes.
    pub before: u64,
    /// The size of the packed file, in bytes.
    pub after: u64,
    /// How many programs, libraries and other files of this machine were packed.
    pub files: usize,
    /// How many unrecorded programs were started that a replay may have to run for real, because they may have started
    /// recorded ones.
    pub unrecorded: u64,
}

/// Why a trace can't be packed.
#[derive(Debug, thiserror::Error)]
pub enum PackError {
    /// The trace can't be read or trusted.
    #[error(transparent)]
    Trace(#[from] ReadError),
    /// The trace was unpacked earlier, and one of its files has since been changed or removed.
    #[error(transparent)]
    Packed(#[from] PackedError),
    /// A replay of the trace needs more than can be packed.
    #[error("pack {}: {why}", folder.display())]
    NotSelfContained {
        /// The trace.
        folder: PathBuf,
        /// The reason and the remedy.
        why: &'static str,
    },
    /// The trace's list of needed files cannot be read.
    #[error("pack {}: can't determine which files the trace needs: {cause}; record again", folder.display())]
    Unknown {
        /// The trace.
        folder: PathBuf,
        /// The underlying error.
        cause: String,
    },
    /// A file has changed since the recording.
    #[error("pack {}: {} was rebuilt or replaced since the recording; restore it or record again", folder.display(), path.display())]
    Changed {
        /// The trace.
        folder: PathBuf,
        /// The file.
        path: PathBuf,
    },
    /// A file can't be read any more.
    #[error("pack {}: {}: {cause}; restore it or record again", folder.display(), path.display())]
    Missing {
        /// The trace.
        folder: PathBuf,
        /// The file.
        path: PathBuf,
        /// The I/O error.
        cause: io::Error,
    },
    /// The packed file can't be written.
    #[error("write {}: {cause}; name another file with -o", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        cause: io::Error,
    },
    /// The temporary copy of the trace can't be written.
    #[error("copy the trace to {}: {cause}; free some space or set XDG_CACHE_HOME", path.display())]
    Copy {
        /// The folder of the copy.
        path: PathBuf,
        /// The I/O error.
        cause: io::Error,
    },
}

/// One member of the archive: its name, the file to read it from, and its size.
#[derive(Debug)]
struct Member {
    name: String,
    source: PathBuf,
    bytes: u64,
}

/// Packs the trace in `folder` into the file `to`, which must not exist. `progress` is called with the bytes done and
/// the total. A failure or a termination signal leaves no file.
///
/// # Errors
/// [`PackError`] if the trace or a file that it needs is unusable, or `to` cannot be written.
pub fn pack(folder: &Path, to: &Path, progress: &mut dyn FnMut(u64, u64)) -> Result<PackStats, PackError> {
    let Listing { mut index, members, unrecorded, facts: _open } = Listing::of(folder, to)?;
    let unwritable = |cause| PackError::Write { path: to.to_owned(), cause };
    let before = members.iter().map(|member| member.bytes).sum();
    let mut done = 0;
    let draft = Draft::new(to, FILE_MODE).map_err(unwritable)?;
    let after = write::write(&mut draft.stream(), &mut index, &members, &mut |bytes| {
        done += bytes;
        progress(done, before);
    })
    .map_err(|failed| failed.into_pack_error(folder, to))?;
    draft.create().map_err(unwritable)?;
    Ok(PackStats { before, after, files: index.files.len(), unrecorded })
}

/// Creates the folder `to` as if the trace in `folder` were packed and then unpacked there.
///
/// # Errors
/// As [`pack`]. The caller removes what has been written.
///
/// # Panics
/// If the thread that unpacks does.
pub fn lay_out(folder: &Path, to: &Path) -> Result<(), PackError> {
    let Listing { mut index, members, facts: _open, .. } = Listing::of(folder, to)?;
    let unwritable = |cause| PackError::Copy { path: to.to_owned(), cause };
    private_folder::create(to).map_err(unwritable)?;
    let (reader, writer) = io::pipe().map_err(unwritable)?;
    let (written, unpacked) = thread::scope(|scope| {
        let unpacker = scope.spawn(|| archive::unpack(reader, u64::MAX, to, &mut |_| ()));
        let written = write::archive(writer, &mut index, &members, &mut |_| ()).map(drop);
        (written, unpacker.join().expect("unpacking does not panic"))
    });
    // If one side fails, the other only sees the pipe close.
    match (written, unpacked) {
        (Err(failed), _) if !matches!(failed, write::Failed::Writing(_)) => Err(failed.into_pack_error(folder, to)),
        (_, Err(archive::Failed::Writing(cause))) => Err(unwritable(cause)),
        (_, Err(archive::Failed::Malformed(why))) => Err(unwritable(io::Error::other(why))),
        (written, Ok(())) => written.map_err(|failed| failed.into_pack_error(folder, to)),
    }
}

/// What a pack holds.
struct Listing {
    index: Index,
    members: Vec<Member>,
    /// The file without a name from which one member is read.
    facts: Option<File>,
    /// See [`PackStats::unrecorded`].
    unrecorded: u64,
}

impl Listing {
    /// Lists the pack of the trace in `folder`, which is to be written at `to`.
    fn of(folder: &Path, to: &Path) -> Result<Self, PackError> {
        let recording = Recording::open(folder)?;
        check_level(folder, &recording.manifest)?;
        let (index, sources) = match packed::Packed::open(folder)? {
            Some(_) => from_unpacked(folder)?,
            None => of_this_machine(folder, &recording)?,
        };
        let mut members = trace_members(folder, &recording)?;
        let unwritable = |cause| PackError::Write { path: to.to_owned(), cause };
        let binaries = members.iter().map(|member| &member.source).chain(&sources).map(PathBuf::as_path);
        let known = source_facts::open(folder, &recording);
        // The trace may be read-only.
        let facts = source_facts::complete(&known, binaries, folder_of(to)).map_err(unwritable)?;
        if let Some(file) = &facts {
            let bytes = file.metadata().map_err(unwritable)?.len();
            let source = format!("/proc/self/fd/{}", file.as_raw_fd()).into();
            members.push(Member { name: source_facts::FILE.to_owned(), source, bytes });
        }
        for (number, (file, source)) in index.files.iter().zip(sources).enumerate() {
            members.push(Member { name: write::content_name(number), source, bytes: file.bytes });
        }
        Ok(Self { index, members, facts, unrecorded: recorded_files::unrecorded(&recording) })
    }
}

fn check_level(folder: &Path, manifest: &Manifest) -> Result<(), PackError> {
    let refuse = |why| Err(PackError::NotSelfContained { folder: folder.to_owned(), why });
    if !manifest.environment_recorded {
        return refuse(relive_processes::program::final_obstacle(manifest.program.path.as_path()).unwrap_or(
            "it was recorded with --order-only, so a replay reads this machine's files; record without --order-only",
        ));
    }
    if manifest.start.is_none() {
        return refuse(
            "it was recorded without relive's own program loader, which a packed trace needs; record again with a \
             cache folder that allows executing files",
        );
    }
    Ok(())
}

/// Lists the trace's own files, without the copies of files that are packed under their paths.
fn trace_members(folder: &Path, recording: &Recording) -> Result<Vec<Member>, PackError> {
    let fail = |cause| PackError::Missing { folder: folder.to_owned(), path: folder.to_owned(), cause };
    let mut members = Vec::new();
    let saved = SavedFiles::of(folder, &recording.manifest);
    let mut unchanged = saved_files::binaries(folder, recording);
    unchanged.retain(|(path, version)| saved.replacement(path, *version).is_none());
    let unused: BTreeSet<_> = unchanged.iter().map(|(path, version)| saved.labelled(path, *version)).collect();
    for entry in fs::read_dir(folder).map_err(fail)? {
        let entry = entry.map_err(fail)?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if is_member(&name) && name != source_facts::FILE && !unused.contains(&entry.path()) {
            let bytes = entry.metadata().map_err(fail)?.len();
            members.push(Member { name, source: entry.path(), bytes });
        }
    }
    members.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(members)
}

/// Returns the existing index and files of a trace that was unpacked, so that it is repacked unchanged.
fn from_unpacked(folder: &Path) -> Result<(Index, Vec<PathBuf>), PackError> {
    let unreadable = |cause| PackError::Missing { folder: folder.to_owned(), path: folder.to_owned(), cause };
    let index = Index::read(folder).map_err(unreadable)?.unwrap_or_default();
    let root = packed::root(folder);
    let source =
        |file: &PackedFile| file.paths.first().map_or(root.clone(), |path| packed::below(&root, path.as_path()));
    let sources = index.files.iter().map(source).collect();
    Ok((index, sources))
}

fn of_this_machine(folder: &Path, recording: &Recording) -> Result<(Index, Vec<PathBuf>), PackError> {
    let unknown = |cause: String| PackError::Unknown { folder: folder.to_owned(), cause };
    let list = fs::read(packed::below(folder, Path::new(OPENED)));
    let list = list.map_err(|cause| unknown(format!("its list of files: {cause}")))?;
    let mut noted = opened::parse(&list).map_err(|cause| unknown(cause.to_string()))?;
    noted.sort_unstable();
    noted.dedup();
    let mut later = recorded_files::libraries(folder, recording).map_err(unknown)?;
    later.sort_unstable();
    later.dedup();
    let images = ImageFiles::of(folder, &recording.manifest);
    let mut collection = Collection::default();
    let missing = |path: &Path| {
        let (folder, path) = (folder.to_owned(), path.to_owned());
        move |cause| PackError::Missing { folder, path, cause }
    };
    let changed = |path: &Path| PackError::Changed { folder: folder.to_owned(), path: path.to_owned() };
    for file in &noted {
        let [size, seconds, nanoseconds, device, inode] = file.identity;
        if images.replacement(file).is_some() {
            continue;
        }
        if file.identity == FOUND_ONLY {
            collection.add_folder(&file.path);
            continue;
        }
        let found = collection.add(&file.path, Some((device, inode))).map_err(missing(&file.path))?;
        if found != [size, seconds, nanoseconds] && !is_loader_file(&file.path) {
            return Err(changed(&file.path));
        }
    }
    let manifest = &recording.manifest;
    for file in
        std::iter::once(&manifest.program).chain(&manifest.libraries).filter(|file| images.copy_of(file).is_none())
    {
        let path = file.path.as_path();
        collection.add(path, None).map_err(missing(path))?;
        if !relive_processes::binary_id::unchanged(file) {
            return Err(changed(path));
        }
    }
    for (path, identity) in later.iter().filter(|(path, identity)| images.saved.replacement(path, *identity).is_none())
    {
        if collection.add(path, None).map_err(missing(path))? != *identity {
            return Err(changed(path));
        }
        collection.add_links_to(path);
    }
    collection.add_folder(manifest.folder.as_path());
    describe(collection).map_err(|(path, cause)| missing(&path)(cause))
}

/// Builds the index, with a checksum of each file. Also returns the path to read each file from.
fn describe(collection: Collection) -> Result<(Index, Vec<PathBuf>), (PathBuf, io::Error)> {
    let (mut index, mut sources) = (Index::default(), Vec::new());
    for content in collection.contents {
        let summed = File::open(&content.source).and_then(|file| Ok((file.metadata()?, checksum(file)?)));
        let (metadata, sum) = summed.map_err(|cause| (content.source.clone(), cause))?;
        index.files.push(PackedFile {
            paths: content.paths.into_iter().map(Into::into).collect(),
            bytes: metadata.len(),
            changed: (metadata.mtime() as u64, metadata.mtime_nsec() as u32),
            identity: content.identity,
            checksum: format!("{sum:016x}"),
        });
        sources.push(content.source);
    }
    index.links = collection.links.into_iter().collect();
    index.folders = collection.folders.into_iter().map(Into::into).collect();
    Ok((index, sources))
}
