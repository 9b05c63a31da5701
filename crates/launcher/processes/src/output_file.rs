//! Writes a file whose name the user has chosen, or has left to a default. It never replaces data that relive has not written.
//!
//! A regular file is replaced as a whole, also through a symbolic link, which stays. A pipe, a device or one of the
//! process's own descriptors is written to as it is.

use crate::draft::{Draft, folder_of};
use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

/// How much of an existing file shows who has written it.
const HEAD_BYTES: u64 = 4096;
const BUFFER_BYTES: usize = 1 << 18;
/// As many as the kernel follows.
const LINKS_MAX: usize = 40;

/// The buffer through which a file is written.
pub type Out<'a> = BufWriter<&'a mut dyn Write>;

/// A file to write.
#[derive(Clone, Copy, Debug)]
pub struct OutputFile<'a> {
    /// Its path; `-` is standard output.
    pub path: &'a Path,
    /// Its mode, less the umask.
    pub mode: u32,
    /// Whether relive has written a file that begins with these bytes.
    pub is_own: fn(&[u8]) -> bool,
}

/// Why a file was not written.
#[derive(Debug, thiserror::Error)]
#[error("write {}: {why}", path.display())]
pub struct OutputError {
    path: PathBuf,
    why: Why,
}

#[derive(Debug, thiserror::Error)]
enum Why {
    #[error("it is a folder; name a file")]
    Folder,
    #[error("the folder {} does not exist", .0.display())]
    NoFolder(PathBuf),
    #[error("it is a symbolic link to a file that does not exist; remove it or choose another name with -o")]
    Dangling,
    #[error("it exists, and is not an earlier output of this command; remove it or choose another name with -o")]
    Foreign,
    #[error(transparent)]
    System(#[from] io::Error),
}

/// What a path stands for.
enum Target {
    Stdout,
    Stream,
    New,
    /// An empty file or an earlier output, with its canonical path.
    Replaceable(PathBuf),
}

impl OutputFile<'_> {
    /// Refuses the path as [`Self::write`] would, before the work has taken its time.
    ///
    /// # Errors
    /// [`OutputError`] if it must not or cannot be written.
    pub fn check(&self) -> Result<(), OutputError> {
        self.target().map(drop).map_err(|why| self.error(why))
    }

    /// Writes the file. After a failure or a termination signal, an earlier file is still there.
    ///
    /// # Errors
    /// [`OutputError`] if it must not or cannot be written.
    pub fn write(&self, fill: impl FnOnce(&mut Out<'_>) -> io::Result<()>) -> Result<(), OutputError> {
        let write_to = |file: &mut dyn Write| {
            let mut out = BufWriter::with_capacity(BUFFER_BYTES, file);
            fill(&mut out).and_then(|()| out.flush())
        };
        let written = match self.target().map_err(|why| self.error(why))? {
            Target::Stdout => match write_to(&mut io::stdout().lock()) {
                Err(cause) if cause.kind() == ErrorKind::BrokenPipe => Ok(()),
                written => written,
            },
            // The shell may have opened a descriptor's file with `>>`.
            Target::Stream => File::options().append(true).open(self.path).and_then(|mut file| write_to(&mut file)),
            Target::New => Draft::new(self.path, self.mode).and_then(|draft| {
                write_to(&mut draft.stream())?;
                draft.create()
            }),
            Target::Replaceable(path) => Draft::new(&path, self.mode).and_then(|draft| {
                write_to(&mut draft.stream())?;
                draft.replace()
            }),
        };
        written.map_err(|cause| self.error(cause.into()))
    }

    fn error(&self, why: Why) -> OutputError {
        OutputError { path: self.path.to_owned(), why }
    }

    fn target(&self) -> Result<Target, Why> {
        let (path, folder) = (self.path, folder_of(self.path));
        if path == Path::new("-") {
            return Ok(Target::Stdout);
        }
        match fs::metadata(path) {
            Err(cause) if cause.kind() != ErrorKind::NotFound => Err(cause.into()),
            Err(_) if path.is_symlink() => Err(Why::Dangling),
            Err(_) if !folder.is_dir() => Err(Why::NoFolder(folder.to_owned())),
            Err(_) => Ok(Target::New),
            Ok(found) if found.is_dir() => Err(Why::Folder),
            Ok(found) if !found.is_file() || is_descriptor(path) => Ok(Target::Stream),
            Ok(_) => {
                let (path, mut head) = (fs::canonicalize(path)?, Vec::new());
                File::open(&path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
                // A script may have made an empty file with `mktemp`.
                if head.is_empty() || (self.is_own)(&head) { Ok(Target::Replaceable(path)) } else { Err(Why::Foreign) }
            }
        }
    }
}

/// Whether `path` leads to an entry of `/proc/self/fd`, as `/dev/stdout` does.
fn is_descriptor(path: &Path) -> bool {
    let Ok(descriptors) = fs::canonicalize("/proc/self/fd") else { return false };
    let follow = |link: &PathBuf| Some(folder_of(link).join(fs::read_link(link).ok()?));
    let mut links = std::iter::successors(Some(path.to_owned()), follow).take(LINKS_MAX);
    links.any(|link| fs::canonicalize(folder_of(&link)).is_ok_and(|folder| folder == descriptors))
}
