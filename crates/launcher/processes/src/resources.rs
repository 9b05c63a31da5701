//! How much memory and how many threads are still to be had, within the limits of this process's cgroups.

use crate::procfs;
use rustix::process::{Resource, getrlimit};
use std::fs;
use std::path::{Path, PathBuf};

/// An amount of memory and of threads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Resources {
    /// The memory.
    pub bytes: u64,
    /// The threads.
    pub threads: u64,
}

/// The files with a limit and with its use, in versions 2 and 1 of cgroups.
const MEMORY_FILES: [[&str; 2]; 2] =
    [["memory.max", "memory.current"], ["memory.limit_in_bytes", "memory.usage_in_bytes"]];
const THREAD_FILES: [&str; 2] = ["pids.max", "pids.current"];

impl Resources {
    /// What further processes can have.
    pub fn free() -> Self {
        let groups = cgroups(&fs::read_to_string("/proc/self/cgroup").unwrap_or_default(), "/sys/fs/cgroup".as_ref());
        let bytes = procfs::value("/proc/meminfo", "MemAvailable:").and_then(|it| it.parse::<u64>().ok());
        let threads = getrlimit(Resource::Nproc).current.unwrap_or(u64::MAX);
        Self { bytes: bytes.map_or(u64::MAX, |kilobytes| kilobytes * 1024), threads }.within(&groups)
    }

    fn within(mut self, groups: &[PathBuf]) -> Self {
        for group in groups {
            let number = |name| fs::read_to_string(group.join(name)).ok()?.trim().parse::<u64>().ok();
            // The kernel reclaims inactive pages of the page cache.
            let cache = procfs::value(&group.join("memory.stat").to_string_lossy(), "inactive_file ");
            let cache = cache.and_then(|it| it.parse().ok()).unwrap_or(0);
            let left = |[limit, used]: [&'static str; 2], spare| {
                Some(number(limit)?.saturating_sub(number(used)?.saturating_sub(spare)))
            };
            self.bytes = MEMORY_FILES.into_iter().filter_map(|files| left(files, cache)).fold(self.bytes, u64::min);
            self.threads = self.threads.min(left(THREAD_FILES, 0).unwrap_or(u64::MAX));
        }
        self
    }

    /// The threads that process `pid` and its descendants have, and the most memory that each has had.
    pub fn of_family(pid: u32) -> Self {
        let mut sum = Self::default();
        for member in procfs::descendants(pid, &[]).into_iter().map(|(member, _)| member).chain([pid]) {
            sum.bytes += procfs::memory_bytes(member, "status", "VmHWM:").unwrap_or(0);
            sum.threads += procfs::threads(member).map_or(0, Iterator::count) as u64;
        }
        sum
    }
}

/// The folders of the cgroups that `list` names, and of their ancestors. A container may see only the root of those.
fn cgroups(list: &str, root: &Path) -> Vec<PathBuf> {
    let mut folders = Vec::new();
    for line in list.lines() {
        let Some((controllers, path)) = line.split_once(':').and_then(|(_, rest)| rest.split_once(":/")) else {
            continue;
        };
        folders.extend(Path::new(path).ancestors().map(|ancestor| root.join(controllers).join(ancestor)));
    }
    folders
}

#[cfg(test)]
mod tests {
    use super::{Resources, cgroups};

    #[test]
    fn the_tightest_limit_of_any_ancestor_counts() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("a/b/memory.max", "max"),
            ("a/b/memory.current", "10"),
            ("a/memory.max", "1000"),
            ("a/memory.current", "900"),
            ("a/memory.stat", "anon 5\ninactive_file 200"),
            ("pids/pids.max", "50"),
            ("pids/pids.current", "8"),
        ] {
            let path = root.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let free = Resources { bytes: 5000, threads: 100 }.within(&cgroups("1:pids:/unseen\n0::/a/b\n", root.path()));
        assert_eq!(free, Resources { bytes: 300, threads: 42 });
    }
}
