//! Finds the bytes that `copy_file_range`, `sendfile` and `splice` have moved. They never pass the program's memory, so the
//! trace lacks them. They are read from the source file, if that is still the one that the program has seen.

use relive_checkpoints::inspector::walk::Returned;
use relive_checkpoints::memory::Memory;
use relive_sys::linux::syscall::number::{COPY_FILE_RANGE, FSTAT, LSEEK, NEWFSTATAT, OPEN, OPENAT, READ, READV};
use relive_sys::linux::syscall::number::{SENDFILE, SPLICE, STATX};
use relive_trace::manifest::Manifest;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Take};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The calls that this module follows.
pub(super) const CALLS: [usize; 11] =
    [COPY_FILE_RANGE, SENDFILE, SPLICE, OPEN, OPENAT, READ, READV, LSEEK, FSTAT, NEWFSTATAT, STATX];
const PATH_BYTES_MAX: usize = 4096;

/// The inode, the size, and the seconds and nanoseconds of the last change.
type Identity = [u64; 4];

#[derive(Clone)]
struct Opened {
    path: PathBuf,
    offset: u64,
    /// What the program has learnt from `fstat`.
    identity: Option<Identity>,
}

/// Bytes that the kernel has copied.
pub(super) struct Copy {
    pub(super) descriptor: u64,
    /// Their source, or a note that says why they are unknown.
    pub(super) bytes: Result<Take<File>, String>,
}

/// The files that the process has opened, by descriptor.
pub(super) struct Sources<'a> {
    manifest: &'a Manifest,
    files: BTreeMap<u32, Opened>,
}

fn path_at(memory: &Memory, address: u64) -> PathBuf {
    let mut bytes = [0; PATH_BYTES_MAX];
    memory.read(address, &mut bytes);
    OsStr::from_bytes(bytes.split(|&byte| byte == 0).next().unwrap_or_default()).into()
}

/// What a call of the `stat` family has said about the descriptor in its first argument.
fn identity(memory: &Memory, call: &Returned) -> Option<Identity> {
    if call.number != FSTAT && !path_at(memory, call.arguments[1]).as_os_str().is_empty() {
        return None;
    }
    if call.number == STATX {
        let words: [u64; 16] = memory.words(call.arguments[4])?;
        return Some([words[4], words[5], words[14], words[15] & u64::from(u32::MAX)]);
    }
    let words: [u64; 13] = memory.words(call.arguments[if call.number == FSTAT { 1 } else { 2 }])?;
    Some([words[1], words[6], words[11], words[12]])
}

impl<'a> Sources<'a> {
    pub(super) fn new(manifest: &'a Manifest) -> Self {
        Self { manifest, files: BTreeMap::new() }
    }

    pub(super) fn forget(&mut self, is_closed: impl Fn(u32) -> bool) {
        self.files.retain(|&descriptor, _| !is_closed(descriptor));
    }

    /// Notes a `call` that has succeeded, and returns what it has copied.
    pub(super) fn follow(&mut self, memory: &Memory, call: &Returned) -> Option<Copy> {
        let (arguments, result) = (call.arguments, call.result.cast_unsigned());
        let (from, offset, to) = match call.number {
            COPY_FILE_RANGE | SPLICE => (arguments[0], arguments[1], arguments[2]),
            SENDFILE => (arguments[1], arguments[2], arguments[0]),
            OPEN | OPENAT => {
                let path = path_at(memory, arguments[usize::from(call.number == OPENAT)]);
                self.files.insert(result as u32, Opened { path, offset: 0, identity: None });
                return None;
            }
            number => {
                let file = self.files.get_mut(&(arguments[0] as u32))?;
                match number {
                    READ | READV => file.offset += result,
                    LSEEK => file.offset = result,
                    FSTAT | NEWFSTATAT | STATX => file.identity = identity(memory, call).or(file.identity),
                    _ => {}
                }
                return None;
            }
        };
        let mut file = self.files.get_mut(&(from as u32));
        let end = match (&mut file, memory.words(offset).filter(|_| offset != 0)) {
            (_, Some([end])) => end,
            (Some(file), None) => {
                file.offset += result;
                file.offset
            }
            (None, None) => 0,
        };
        let file = file.cloned();
        let bytes = file.as_ref().and_then(|file| self.open(file, end.checked_sub(result)?)).map(|it| it.take(result));
        let source = file.map_or(format!("descriptor {}", from as u32), |it| {
            format!("{:?}, which has changed", it.path.to_string_lossy())
        });
        let note =
            format!("the kernel has copied bytes from {source}; the trace lacks them, so they were not searched");
        (result > 0).then(|| Copy { descriptor: (to as u32).into(), bytes: bytes.ok_or(note) })
    }

    fn open(&self, opened: &Opened, offset: u64) -> Option<File> {
        let path = Path::new(&self.manifest.folder.0).join(&opened.path);
        let now = path.metadata().ok().filter(std::fs::Metadata::is_file)?;
        let [seconds, nanoseconds] = [now.mtime(), now.mtime_nsec()].map(i64::cast_unsigned);
        let changed_ms = now.ctime().saturating_mul(1000) + now.ctime_nsec() / 1_000_000;
        let is_older = opened.path.is_absolute() && changed_ms < self.manifest.started_ms.cast_signed();
        let is_same = opened.identity.map_or(is_older, |then| then == [now.ino(), now.size(), seconds, nanoseconds]);
        let mut file = File::open(path).ok().filter(|_| is_same)?;
        file.seek(SeekFrom::Start(offset)).ok()?;
        Some(file)
    }
}
