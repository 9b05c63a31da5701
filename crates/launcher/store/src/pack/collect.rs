//! Collects the files to pack, together with the symbolic links and folders on the paths by which they were opened, so
//! that the same paths resolve under another root.
//!
//! Paths are resolved as the kernel does it, and links are preserved, because a program must find the same location for
//! itself as in the recording.

use relive_trace::manifest::Text;
use relive_trace::packed::PackedLink;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

/// A file to pack.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Content {
    /// The path to read the file from.
    pub(super) source: PathBuf,
    /// All canonical paths under which the file was found.
    pub(super) paths: Vec<PathBuf>,
    /// Device and inode.
    pub(super) identity: (u64, u64),
}

/// The files to pack, and the links and folders that lead to them.
#[derive(Debug, Default)]
pub(super) struct Collection {
    pub(super) contents: Vec<Content>,
    pub(super) links: BTreeSet<PackedLink>,
    pub(super) folders: BTreeSet<PathBuf>,
    /// Maps device and inode to an index in `contents`.
    known: BTreeMap<(u64, u64), usize>,
}

impl Collection {
    /// Adds the file that `name` resolves to, and all links on the way. Returns its size and its modification time in
    /// seconds and nanoseconds.
    ///
    /// `noted` is the recorded device and inode, if known. They replace the current ones, because a file system may
    /// have another device number by now.
    pub(super) fn add(&mut self, name: &Path, noted: Option<(u64, u64)>) -> io::Result<[u64; 3]> {
        let path = self.walk(name)?;
        let metadata = fs::metadata(&path)?;
        if !metadata.is_file() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "not a regular file"));
        }
        let identity = (metadata.dev(), metadata.ino());
        let number = *self.known.entry(identity).or_insert(self.contents.len());
        if number == self.contents.len() {
            self.contents.push(Content { source: path.clone(), paths: Vec::new(), identity });
        }
        let content = &mut self.contents[number];
        content.identity = noted.unwrap_or(content.identity);
        if !content.paths.contains(&path) {
            content.paths.push(path);
        }
        Ok([metadata.len(), metadata.mtime() as u64, metadata.mtime_nsec() as u64])
    }

    /// Adds the links in the file's folder that point to it. A debugger gets from the process the name under which a
    /// library was opened, which may be one of these links.
    pub(super) fn add_links_to(&mut self, path: &Path) {
        let Some(folder) = path.parent() else { return };
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let is_link = entry.file_type().is_ok_and(|kind| kind.is_symlink());
            if is_link && fs::canonicalize(entry.path()).is_ok_and(|real| real == path) {
                // A link that has disappeared meanwhile is not needed.
                let _ = self.walk(&entry.path());
            }
        }
    }

    /// Adds `name` if it is an existing folder.
    pub(super) fn add_folder(&mut self, name: &Path) {
        if let Ok(path) = self.walk(name)
            && path.is_dir()
        {
            self.insert_folder(path);
        }
    }

    /// Resolves `name` to a canonical path and collects the links on the way. A folder that the path leaves again
    /// through `..` is collected too, because it must exist.
    fn walk(&mut self, name: &Path) -> io::Result<PathBuf> {
        let mut here = PathBuf::from("/");
        let mut left: VecDeque<OsString> = name.components().map(|part| part.as_os_str().to_owned()).collect();
        while let Some(part) = left.pop_front() {
            match Path::new(&part).components().next() {
                Some(Component::ParentDir) => {
                    self.insert_folder(here.clone());
                    here.pop();
                }
                Some(Component::Normal(part)) => {
                    let next = here.join(part);
                    if fs::symlink_metadata(&next)?.is_symlink() {
                        let real = fs::canonicalize(&next)?;
                        let target = Text::from(relative(&here, &real));
                        self.links.insert(PackedLink { path: Text::from(next), target });
                        here = real;
                    } else {
                        here = next;
                    }
                }
                _ => {}
            }
        }
        Ok(here)
    }

    /// Adds a folder, unless it is the root, which always exists.
    fn insert_folder(&mut self, folder: PathBuf) {
        if folder != Path::new("/") {
            self.folders.insert(folder);
        }
    }
}

/// Returns the relative path from `folder` to `path`. Both must be canonical.
fn relative(folder: &Path, path: &Path) -> PathBuf {
    let shared = folder.components().zip(path.components()).take_while(|(one, other)| one == other).count();
    let up = folder.components().skip(shared).map(|_| Component::ParentDir);
    let way: PathBuf = up.chain(path.components().skip(shared)).collect();
    if way.as_os_str().is_empty() { PathBuf::from(".") } else { way }
}

#[cfg(test)]
mod tests {
    use super::{Collection, relative};
    use relive_trace::manifest::Text;
    use std::fs;
    use std::os::unix::fs::symlink;
    use std::path::{Path, PathBuf};

    fn check_relative(folder: &str, path: &str, way: &str) {
        assert_eq!(relative(Path::new(folder), Path::new(path)), PathBuf::from(way));
    }

    #[test]
    fn links_become_relative_paths_within_the_root() {
        check_relative("/", "/usr/lib", "usr/lib");
        check_relative("/a/b", "/a/c/d", "../c/d");
        check_relative("/a/b", "/a", "..");
        check_relative("/a", "/a", ".");
        check_relative("/a", "/", "..");
    }

    #[test]
    fn a_name_keeps_its_links_and_the_folders_that_it_leaves_again() {
        let folder = tempfile::tempdir().unwrap();
        let root = fs::canonicalize(folder.path()).unwrap();
        fs::create_dir_all(root.join("real/deep")).unwrap();
        fs::create_dir(root.join("real/other")).unwrap();
        fs::write(root.join("real/file"), "x").unwrap();
        fs::hard_link(root.join("real/file"), root.join("real/second")).unwrap();
        symlink("real/deep", root.join("way")).unwrap();
        symlink("file", root.join("real/alias")).unwrap();
        symlink(root.join("real/file"), root.join("real/other/link")).unwrap();
        let mut collection = Collection::default();
        for name in ["way/../other/link", "real/file", "real/second"] {
            assert_eq!(collection.add(&root.join(name), Some((1, 2))).unwrap()[0], 1);
        }
        collection.add_links_to(&root.join("real/file"));
        assert_eq!(collection.links.len(), 3);
        assert!(collection.add(&root.join("real"), None).is_err() && collection.add(&root.join("none"), None).is_err());
        let paths = [root.join("real/file"), root.join("real/second")];
        assert_eq!((collection.contents.len(), &collection.contents[0].paths[..]), (1, &paths[..]));
        let links: Vec<_> = collection.links.iter().map(|link| (link.path.as_path(), &link.target)).collect();
        let (way, link, alias) = (root.join("way"), root.join("real/other/link"), root.join("real/alias"));
        let ways = ["file", "../file", "real/deep"].map(Text::from);
        assert_eq!(links, [(&*alias, &ways[0]), (&*link, &ways[1]), (&*way, &ways[2])]);
        assert_eq!(collection.folders.into_iter().collect::<Vec<_>>(), [root.join("real/deep")]);
    }
}
