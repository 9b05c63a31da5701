//! Finds libraries the way `ld.so` does.
//!
//! The order is `DT_RPATH`, `LD_LIBRARY_PATH`, `DT_RUNPATH`, the folders of `/etc/ld.so.conf`, and the default folders.
//! The real loader is not run, because the program under examination chooses it and may be untrusted.

use super::module::Module;
use std::env;
use std::fs;
use std::path::{Path, PathBuf};

const CONFIGURATION: &str = "/etc/ld.so.conf";
/// The folders that the dynamic loader searches by default.
const DEFAULTS: [&str; 6] =
    ["/lib/x86_64-linux-gnu", "/usr/lib/x86_64-linux-gnu", "/lib64", "/usr/lib64", "/lib", "/usr/lib"];
/// The maximum nesting of `include` lines in `ld.so.conf`. Deeper ones are ignored.
const INCLUDE_DEPTH_MAX: usize = 4;

pub(super) struct Search {
    environment: Vec<PathBuf>,
    configured: Vec<PathBuf>,
}

impl Search {
    pub(super) fn from_environment() -> Self {
        let environment = env::var_os("LD_LIBRARY_PATH");
        let environment = environment.iter().flat_map(env::split_paths).filter(|path| !path.as_os_str().is_empty());
        let mut configured = Vec::new();
        read_configuration(Path::new(CONFIGURATION), INCLUDE_DEPTH_MAX, &mut configured);
        configured.extend(DEFAULTS.map(PathBuf::from));
        Self { environment: environment.collect(), configured }
    }

    /// Returns the files that may provide the library `name` to the module `by`, in the loader's search order.
    pub(super) fn candidates(&mut self, name: &str, by: &Module) -> Vec<PathBuf> {
        if name.contains('/') {
            return vec![PathBuf::from(name)];
        }
        let own = |folders: &[String]| folders.iter().map(PathBuf::from).collect::<Vec<_>>();
        let folders = own(&by.rpath).into_iter();
        let folders = folders.chain(self.environment.iter().cloned()).chain(own(&by.runpath));
        folders
            .chain(self.configured.iter().cloned())
            .map(|folder| folder.join(name))
            .filter(|path| path.is_file())
            .collect()
    }
}

fn read_configuration(path: &Path, depth: usize, folders: &mut Vec<PathBuf>) {
    let Ok(text) = fs::read_to_string(path) else { return };
    for line in text.lines() {
        let line = line.split('#').next().unwrap_or_default().trim();
        if let Some(pattern) = line.strip_prefix("include").filter(|rest| rest.starts_with([' ', '\t'])) {
            if depth > 0 {
                for file in included(pattern.trim()) {
                    read_configuration(&file, depth - 1, folders);
                }
            }
        } else if line.starts_with('/') {
            folders.push(PathBuf::from(line));
        }
    }
}

/// Expands the argument of an `include` line, which is `FOLDER/*.SUFFIX` or a single file.
fn included(pattern: &str) -> Vec<PathBuf> {
    let path = Path::new(pattern);
    let (Some(folder), Some(name)) = (path.parent(), path.file_name().and_then(|name| name.to_str())) else {
        return Vec::new();
    };
    let Some((before, after)) = name.split_once('*') else { return vec![path.to_owned()] };
    let fits =
        |name: &str| name.len() >= before.len() + after.len() && name.starts_with(before) && name.ends_with(after);
    let Ok(entries) = fs::read_dir(folder) else { return Vec::new() };
    let mut files: Vec<PathBuf> = entries
        .flatten()
        .filter(|entry| entry.file_name().to_str().is_some_and(fits))
        .map(|entry| entry.path())
        .collect();
    files.sort();
    files
}

#[cfg(test)]
mod tests {
    use super::{INCLUDE_DEPTH_MAX, read_configuration};
    use std::fs;
    use std::path::PathBuf;

    #[test]
    fn included_files_are_read_in_order_and_a_circle_ends() {
        let folder = tempfile::tempdir().unwrap();
        let main = folder.path().join("ld.so.conf");
        let parts = folder.path().display();
        fs::write(&main, format!("include {parts}/*.part\n/last # a comment\n")).unwrap();
        fs::write(folder.path().join("b.part"), "/b\n").unwrap();
        fs::write(folder.path().join("a.part"), "# nothing\n/a\n").unwrap();
        fs::write(folder.path().join("other"), "/never\n").unwrap();
        let mut folders = Vec::new();
        read_configuration(&main, INCLUDE_DEPTH_MAX, &mut folders);
        assert_eq!(folders, ["/a", "/b", "/last"].map(PathBuf::from));
        fs::write(&main, format!("include {}\n", main.display())).unwrap();
        read_configuration(&main, INCLUDE_DEPTH_MAX, &mut folders);
    }
}
