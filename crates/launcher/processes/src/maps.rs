//! The launcher's reader of `/proc/PID/maps`. It works on bytes, because a path need not be UTF-8.
//!
//! The runtime cannot allocate, so it reads its own mappings with `relive_sys::linux::maps`.

use crate::procfs;
use relive_debuginfo::stacks::RawModule;
use std::ffi::OsStr;
use std::fs::File;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// A line of `/proc/PID/maps`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mapping {
    /// Its addresses.
    pub range: Range<u64>,
    permissions: [u8; 4],
    /// Where it begins in its file.
    pub offset: u64,
    /// The inode of that file, or 0.
    pub inode: u64,
    /// As the kernel prints it: a path that may end in ` (deleted)`, a name such as `[stack]`, or nothing.
    pub path: PathBuf,
}

impl Mapping {
    /// Parses a line like `7f00-7f10 r-xp 00001000 08:01 1234   /lib/libc.so.6`. The path may contain blanks.
    pub fn parse(line: &[u8]) -> Option<Self> {
        let mut fields = line.splitn(6, |&byte| byte == b' ');
        let mut field = || str::from_utf8(fields.next()?).ok();
        let hex = |text| u64::from_str_radix(text, 16).ok();
        let (start, end) = field()?.split_once('-')?;
        let permissions = field()?.as_bytes().try_into().ok()?;
        let offset = hex(field()?)?;
        let _device = field()?;
        let inode = field()?.trim_end().parse().ok()?;
        let path = OsStr::from_bytes(fields.next().unwrap_or_default().trim_ascii_start()).into();
        Some(Self { range: hex(start)?..hex(end)?, permissions, offset, inode, path })
    }

    /// Whether it maps a file.
    pub fn is_file(&self) -> bool {
        self.path.is_absolute()
    }

    /// Whether it has `PROT_READ`.
    pub fn is_readable(&self) -> bool {
        self.permissions.contains(&b'r')
    }

    /// Whether it has `PROT_WRITE`.
    pub fn is_writable(&self) -> bool {
        self.permissions.contains(&b'w')
    }

    /// Whether it has `MAP_SHARED`.
    pub fn is_shared(&self) -> bool {
        self.permissions.contains(&b's')
    }

    /// Whether it has `PROT_EXEC`.
    pub fn is_executable(&self) -> bool {
        self.permissions.contains(&b'x')
    }

    /// The mapping as a process would report it. `relive_debuginfo::locate` extends that to the whole module.
    pub fn module(&self) -> RawModule {
        RawModule {
            file: self.path.to_string_lossy().into_owned(),
            start: self.range.start,
            end: self.range.end,
            bias: self.range.start.wrapping_sub(self.offset),
            ..RawModule::default()
        }
    }

    /// Whether it is mapped as a loader maps a text segment: executable, private and not writable.
    pub fn is_text(&self) -> bool {
        self.permissions == *b"r-xp"
    }
}

/// The mappings of the process or thread `pid`, by ascending address.
///
/// # Errors
/// If the process is gone, or `/proc` refuses access.
pub fn of(pid: u32) -> io::Result<Vec<Mapping>> {
    let of_thread = |tid| read(&procfs::path(tid, "maps"));
    let mappings = of_thread(pid)?;
    if !mappings.is_empty() {
        return Ok(mappings);
    }
    // A main thread loses its memory when it begins to exit, although the other threads may go on.
    let mut others = procfs::threads(pid).into_iter().flatten().filter_map(|tid| of_thread(tid).ok());
    Ok(others.find(|mappings| !mappings.is_empty()).unwrap_or_default())
}

/// The mappings of this process. Its own ID would be wrong if `/proc` belongs to another PID namespace.
///
/// # Errors
/// If `/proc` cannot be read.
pub fn own() -> io::Result<Vec<Mapping>> {
    read("/proc/self/maps")
}

fn read(path: &str) -> io::Result<Vec<Mapping>> {
    Ok(fs::read(path)?.split(|&byte| byte == b'\n').filter_map(Mapping::parse).collect())
}

/// The files from which process `pid` has mapped code, by ascending address, without the files `except`.
pub fn code_files(pid: u32, except: &[&Path]) -> Vec<PathBuf> {
    let except: Vec<PathBuf> = except.iter().filter_map(|path| shown_path(path)).collect();
    let code = of(pid).unwrap_or_default().into_iter().filter(|mapping| mapping.is_file() && mapping.is_executable());
    let mut files: Vec<PathBuf> = code.map(|mapping| without_deleted(&mapping.path)).collect();
    files.dedup();
    files.retain(|file| !except.contains(file));
    files
}

/// The path that a mapping of the file at `path` has. Unlike `realpath` this follows a link to a memfd.
fn shown_path(path: &Path) -> Option<PathBuf> {
    let file = File::open(path).ok()?;
    Some(without_deleted(&fs::read_link(procfs::own_descriptor_path(&file)).ok()?))
}

fn without_deleted(path: &Path) -> PathBuf {
    let bytes = path.as_os_str().as_bytes();
    OsStr::from_bytes(bytes.strip_suffix(b" (deleted)").unwrap_or(bytes)).into()
}

/// Returns the executable file mappings of a process.
pub fn code_of(pid: u32) -> Vec<RawModule> {
    let maps = of(pid).unwrap_or_default();
    let code = maps.iter().filter(|mapping| mapping.is_executable() && mapping.is_file());
    code.map(Mapping::module).collect()
}

#[cfg(test)]
mod tests {
    use super::{Mapping, OsStr, OsStrExt};

    #[test]
    fn a_path_keeps_its_blanks_and_bytes() {
        let found = Mapping::parse(b"7f00-7f80 r-xp 00002000 fe:00 17      /my files/a-\xff.so").unwrap();
        let path = OsStr::from_bytes(b"/my files/a-\xff.so").into();
        assert_eq!(found, Mapping { range: 0x7F00..0x7F80, permissions: *b"r-xp", offset: 0x2000, inode: 17, path });
        assert!(found.is_file() && found.is_text());
    }

    #[test]
    fn anonymous_memory_is_no_file() {
        for name in ["", " ", "    [stack]", "    [anon:a/b]"] {
            let found = Mapping::parse(format!("7f00-7f80 rwxp 00000000 00:00 0{name}").as_bytes()).unwrap();
            assert!(found.is_executable() && !found.is_file() && !found.is_text(), "{name}");
        }
    }

    #[test]
    fn the_details_in_smaps_are_no_mappings() {
        for line in ["", "Size:      4 kB", "VmFlags: rd ex mr mw me"] {
            assert_eq!(Mapping::parse(line.as_bytes()), None);
        }
    }
}
