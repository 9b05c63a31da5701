//! The files in which recorded processes keep their translated code for later recordings.
//!
//! The runtime writes and checks them. Nothing here needs a lock: at worst some code is translated once more.

use super::RecordOptions;
use relive_control_block::control_block::ControlBlock;
use relive_processes::launch::Runtime;
use relive_processes::private_folder;
use relive_trace::control::saved_code::BYTES_MAX;
use relive_trace::control::{Control, flag};
use relive_trace::manifest::Manifest;
use relive_trace::reader::checksum;
use std::ffi::OsStr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::{fs, io};

/// Fewer blocks are translated in a few milliseconds, which is not worth a file for each small program.
const BLOCKS_MIN: u32 = 5000;

fn folder_of(runtime: &Runtime) -> PathBuf {
    runtime.cache().join("code")
}

/// Tells the recording's processes where those files are.
pub(super) fn offer(options: &RecordOptions<'_>, manifest: &Manifest, shared: &ControlBlock) -> io::Result<()> {
    let is_at_syscall_level = shared.control().flags & flag::SYSCALL != 0;
    match options.chaos {
        _ if manifest.mpi.is_some() => Ok(()),
        // Such code has points. A hunt compares the costs of its runs, so it controls which files they have.
        Some(_) if options.is_for_hunt => shared.save_code_in(&options.folder.with_file_name("code-"), 1),
        None if is_at_syscall_level && is_private(&folder_of(options.runtime)) => {
            // Several machines may share a home folder.
            let kind = checksum(format!("{} {:?}", options.runtime.hash(), manifest.host.features).as_bytes())?;
            shared.save_code_in(&folder_of(options.runtime).join(format!("{kind:016x}-")), BLOCKS_MIN)
        }
        _ => Ok(()),
    }
}

/// Creates the folder if necessary, and says whether no other user can put a file there.
fn is_private(folder: &Path) -> bool {
    let _ = private_folder::create(folder);
    private_folder::is_private(folder)
}

/// Called after a recording. If that has written files, removes those that were used least recently.
pub(super) fn make_room(runtime: &Runtime, control: &Control) {
    if control.saved_code.written_bytes.load(Relaxed) > 0 {
        keep_newest(&folder_of(runtime), BYTES_MAX);
    }
}

/// Whether the runtime gives such names: the hash of [`offer`], the two halves of a key, and the writer.
fn is_own(name: &OsStr) -> bool {
    let parts: Vec<_> = name.to_str().unwrap_or_default().split(['-', '.']).collect();
    matches!(parts[..], [kind, high, low, writer]
        if kind.len() == 16
            && u64::from_str_radix(kind, 16).is_ok()
            && [high, low, writer].iter().all(|number| number.parse::<u32>().is_ok()))
}

fn keep_newest(folder: &Path, mut room: u64) {
    if !private_folder::is_private(folder) {
        return;
    }
    let entries = fs::read_dir(folder).into_iter().flatten().flatten().filter(|entry| is_own(&entry.file_name()));
    let mut files: Vec<_> = entries.filter_map(|entry| Some((entry.metadata().ok()?, entry.path()))).collect();
    files.sort_by_key(|(file, _)| std::cmp::Reverse(file.atime().max(file.mtime())));
    for (file, path) in files {
        match room.checked_sub(file.len()) {
            Some(left) => room = left,
            None => drop(fs::remove_file(path)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{File, FileTimes};
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn the_files_that_were_used_last_stay_and_so_do_those_of_the_user() {
        let folder = super::private_folder::temporary("code").unwrap();
        let names = ["0123456789abcdef-1-1.0", "0123456789abcdef-1-2.0", "0123456789abcdef-1-3.0", "notes.txt"];
        for (name, times) in names.into_iter().zip([[1, 2], [1, 9], [5, 5], [0, 0]]) {
            let file = File::create(folder.path().join(name)).unwrap();
            file.set_len(100).unwrap();
            let [written, read] = times.map(|seconds| UNIX_EPOCH + Duration::from_secs(seconds));
            file.set_times(FileTimes::new().set_modified(written).set_accessed(read)).unwrap();
        }
        let left = || names.map(|name| folder.path().join(name).exists());
        let link = folder.path().join("link");
        std::os::unix::fs::symlink(".", &link).unwrap();
        super::keep_newest(&link, 0);
        assert_eq!(left(), [true; 4]);
        super::keep_newest(folder.path(), 250);
        assert_eq!(left(), [false, true, true, true]);
    }
}
