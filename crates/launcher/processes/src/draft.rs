//! Writes a file or a folder so that a failure or a termination signal leaves no part of it behind.
//!
//! A [`DeferredSignals`] lives longer than the temporary file or folder. A signal then only fails the next read or write,
//! and takes its usual effect after the cleanup.

use crate::launch::signals::{self, BlockedSignals};
use crate::private_folder::{FILE_MODE, admit_owner};
use crate::syscalls;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use tempfile::NamedTempFile;

/// A guard that holds termination signals back until it is dropped. A replay that runs meanwhile acts on them itself.
/// It reads the signals of the whole process, so it must not be used beside a running program.
#[derive(Debug)]
pub struct DeferredSignals(Option<BlockedSignals>);

impl DeferredSignals {
    /// Blocks the signals in this thread and the threads that it starts.
    ///
    /// # Errors
    /// Any error from `signalfd`.
    pub fn new() -> io::Result<Self> {
        Ok(Self(Some(BlockedSignals::new()?)))
    }

    fn arrived(&self) -> Option<i32> {
        self.0.as_ref()?.poll_termination()
    }

    /// Tells the work to stop.
    ///
    /// # Errors
    /// If a signal has arrived.
    pub fn check(&self) -> io::Result<()> {
        match self.arrived() {
            // Callers would retry after `ErrorKind::Interrupted`.
            Some(signal) => Err(io::Error::other(format!("interrupted by {}", signals::name(signal)))),
            None => Ok(()),
        }
    }

    /// Makes each read or write of `stream` fail once a signal has arrived.
    pub fn interrupting<T>(&self, stream: T) -> Interruptible<'_, T> {
        Interruptible { stream, signals: self }
    }
}

impl Drop for DeferredSignals {
    fn drop(&mut self) {
        let arrived = self.arrived();
        // That guard discards the signals that are pending, so it goes first.
        self.0 = None;
        if let Some(signal) = arrived {
            syscalls::kill(std::process::id(), signal);
        }
    }
}

/// A stream from [`DeferredSignals::interrupting`].
#[derive(Debug)]
pub struct Interruptible<'a, T> {
    stream: T,
    signals: &'a DeferredSignals,
}

impl<T: Read> Read for Interruptible<'_, T> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.signals.check()?;
        self.stream.read(into)
    }
}

impl<T: Write> Write for Interruptible<'_, T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.signals.check()?;
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

impl<T: Seek> Seek for Interruptible<'_, T> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.stream.seek(to)
    }
}

/// A file that has a temporary name until it is complete. Dropping it removes it.
#[derive(Debug)]
pub struct Draft<'a> {
    path: &'a Path,
    // Fields are dropped in this order.
    file: NamedTempFile,
    signals: DeferredSignals,
}

impl<'a> Draft<'a> {
    /// Begins the file `path` in its folder, with `mode` less the umask.
    ///
    /// # Errors
    /// If no file can be created there.
    pub fn new(path: &'a Path, mode: u32) -> io::Result<Self> {
        let signals = DeferredSignals::new()?;
        let create = |name: &Path| File::options().read(true).write(true).create_new(true).mode(mode).open(name);
        let file = tempfile::Builder::new().prefix(".relive-").make_in(folder_of(path), create)?;
        admit_owner(file.path(), FILE_MODE)?;
        Ok(Self { path, file, signals })
    }

    /// The open file.
    pub fn file(&self) -> &File {
        self.file.as_file()
    }

    /// The open file, as a stream that a signal interrupts.
    pub fn stream(&self) -> Interruptible<'_, &File> {
        self.signals.interrupting(self.file())
    }

    /// Gives the file its name, unless that is taken.
    ///
    /// # Errors
    /// If it is, or a signal has arrived.
    pub fn create(self) -> io::Result<()> {
        self.signals.check()?;
        let named = self.file.persist_noclobber(self.path).or_else(|failed| {
            // Some file systems have neither `RENAME_NOREPLACE` nor hard links.
            if fs::symlink_metadata(self.path).is_ok() { Err(failed) } else { failed.file.persist(self.path) }
        });
        named.map(drop).map_err(|failed| failed.error)
    }

    /// Gives the file its name, in place of the file that has it.
    ///
    /// # Errors
    /// As for `rename`, or if a signal has arrived.
    pub fn replace(self) -> io::Result<()> {
        self.signals.check()?;
        self.file.persist(self.path).map(drop).map_err(|failed| failed.error)
    }
}

/// The folder that has, or would have, the entry `path`.
pub fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
