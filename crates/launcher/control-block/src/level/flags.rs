//! Looks for a shared `volatile` or atomic variable in a file's debug information, through a cache on disk.
//!
//! A process waits for the answer, and a large program's debug information takes a second to read. The cache may be
//! deleted at any time.

use relive_debuginfo::names::shared_flag;
use relive_processes::private_folder;
use relive_sys::linux::syscall;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::{Duration, Instant};

/// The subfolder of the cache. Its number is the version of the rules.
const FOLDER: &str = "flags1";
/// An answer that took less time is not worth a file.
const CACHED_FROM: Duration = Duration::from_millis(2);
/// The cache is emptied when it has this many answers.
const ANSWERS_MAX: usize = 4096;

/// The name of such a variable in the file at `path`. `has_handler` says that a signal handler shares variables too.
pub(super) fn shared_in(path: &Path, has_handler: bool, cache: &Path) -> Option<String> {
    let file = File::open(path).ok()?;
    let key = syscall::file_stat(file.as_raw_fd().cast_unsigned())?.key();
    let folder = cache.join(FOLDER);
    let cached = folder.join(format!("{key:016x}{}", if has_handler { "-handler" } else { "" }));
    if let Some(answer) = fs::read(&cached).ok().and_then(|text| serde_json::from_slice(&text).ok()) {
        return answer;
    }
    let start = Instant::now();
    let answer = shared_flag(path, has_handler);
    if start.elapsed() >= CACHED_FROM {
        // If this fails, the file is read again next time.
        let _ = save(answer.as_deref(), &folder, &cached);
    }
    answer
}

fn save(answer: Option<&str>, folder: &Path, path: &Path) -> io::Result<()> {
    if fs::read_dir(folder).is_ok_and(|answers| answers.count() >= ANSWERS_MAX) {
        fs::remove_dir_all(folder)?;
    }
    private_folder::create_all(folder)?;
    private_folder::replace(path, serde_json::to_vec(&answer)?)
}
