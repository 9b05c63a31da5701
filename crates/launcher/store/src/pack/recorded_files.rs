//! Scans the recorded system calls for files that matter to packing: libraries mapped after startup, and programs that
//! were started but not recorded.

use relive_sys::linux::constants::PATH_MAX;
use relive_sys::linux::syscall::number::{EXECVE, MMAP};
use relive_trace::compressed::Contents;
use relive_trace::opened::NAMED;
use relive_trace::record::{Record, Storage};
use relive_trace::recording::{Recording, inputs_name};
use relive_trace::saved_process::{Backing, Item, Items, Mapping};
use relive_trace::stream::ThreadStream;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use std::path::{Path, PathBuf};

/// The size of the tag and file identity that precede the path in an `mmap` record.
const PATH_OFFSET_BYTES: usize = 1 + 3 * size_of::<u64>();

/// A library's path, with its size and its modification time in seconds and nanoseconds.
type Library = (PathBuf, [u64; 3]);

/// The libraries that were mapped while the recording ran.
pub(crate) fn libraries(folder: &Path, recording: &Recording) -> Result<Vec<Library>, String> {
    let mut found = Vec::new();
    for item in recording.snapshots().iter().flat_map(|snapshot| Items(&snapshot.description)) {
        if let Item::Mapping(Mapping { backing: Backing::Binary(version, path), .. }) = item {
            found.push((PathBuf::from(OsStr::from_bytes(path)), version));
        }
    }
    for thread in recording.threads() {
        let process = recording.process_of(thread.index).map_or(0, |process| process.index);
        let inputs = folder.join(inputs_name(process));
        of_thread(thread, &inputs, &mut found).ok_or_else(|| format!("{} can't be read", inputs.display()))?;
    }
    Ok(found)
}

fn of_thread(thread: &ThreadStream, inputs: &Path, found: &mut Vec<Library>) -> Option<()> {
    let mut entries = thread.entries();
    let mut file = None;
    while let Some(entry) = entries.next() {
        let Record::Call { number, result: 1.., bytes, storage: place } = entry.record else { continue };
        let bytes = bytes as usize;
        // A payload that is longer than a path holds file contents.
        if usize::from(number) != MMAP || bytes <= PATH_OFFSET_BYTES || bytes > PATH_OFFSET_BYTES + PATH_MAX {
            continue;
        }
        match place {
            Storage::Stream => found.extend(library(entries.payload())),
            Storage::Inputs(offset) => {
                if file.is_none() {
                    file = Contents::open(inputs).ok();
                }
                let content = file.as_mut()?.read_range(offset, bytes as u64).ok()?;
                found.extend(library(&content));
            }
        }
    }
    Some(())
}

fn library(content: &[u8]) -> Option<Library> {
    let rest = content.strip_prefix(&[NAMED])?;
    let (words, name) = rest.split_at_checked(PATH_OFFSET_BYTES - 1)?;
    let mut identity = [0; 3];
    for (value, word) in identity.iter_mut().zip(words.as_chunks::<8>().0) {
        *value = u64::from_le_bytes(*word);
    }
    Some((PathBuf::from(OsStr::from_bytes(name)), identity))
}

/// Counts the threads that started an unrecorded program which may have recorded descendants: the thread has children,
/// and its last system call is an `execve` that names no file and has no failure record.
pub(super) fn unrecorded(recording: &Recording) -> u64 {
    let mut count = 0;
    for thread in recording.threads().filter(|thread| !recording.children(thread.index).is_empty()) {
        let mut attempted = false;
        for entry in thread.entries() {
            if let Record::Call { number, bytes, .. } = entry.record {
                attempted = usize::from(number) == EXECVE && bytes == 0 && !attempted;
            }
        }
        count += u64::from(attempted);
    }
    count
}
