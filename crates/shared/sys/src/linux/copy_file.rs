//! Saves copies of files in a directory, atomically.
//!
//! A copy appears complete or not at all, even if several processes make it at once or one of them is killed.
//!
//! A copy is *sealed*: the nanoseconds of its modification time have a fixed value, which any write to it replaces. Only
//! sealed copies are shared.

use crate::linux::constants;
use crate::linux::constants::neg_errno::EEXIST;
use crate::linux::syscall::number::{
    FSTATFS, IOCTL, LINKAT, OPENAT, RENAMEAT, RENAMEAT2, SENDFILE, UNLINKAT, UTIMENSAT,
};
use crate::linux::syscall::{self, syscall6};
use core::ffi::CStr;

/// The nanoseconds in the modification time of a sealed copy.
pub const SEAL_NANOSECONDS: u64 = 271_828_000;

/// Whether a copy whose modification time has these nanoseconds may be unchanged. Some file systems store none.
pub fn may_be_sealed(nanoseconds: u64) -> bool {
    matches!(nanoseconds, 0 | SEAL_NANOSECONDS)
}

/// The content of a copy.
#[derive(Clone, Copy, Debug)]
pub enum Content<'a> {
    /// A whole open file: its descriptor and its size.
    Whole(u32, u64),
    /// The given bytes.
    Bytes(&'a [u8]),
}

/// Creates the file `name` in `folder` unless it exists. Returns whether it exists now.
pub fn save_file(folder: &CStr, name: &[u8], content: Content<'_>) -> bool {
    in_folder(folder, |folder| fill(folder, name, content)).is_some()
}

/// An open file whose copy several folders may share.
#[derive(Clone, Copy, Debug)]
pub struct Shared<'a> {
    /// The descriptor.
    pub fd: u32,
    /// The size in bytes.
    pub bytes: u64,
    /// The folder with a link to each shared copy.
    pub store: &'a CStr,
    /// Identifies the file's present content. The link's name is this number in hexadecimal.
    pub key: u64,
    /// Make a copy even if that leaves little free space.
    pub is_required: bool,
    /// The space that even such a copy must leave.
    pub reserve_bytes: u64,
}

/// Like [`save_file`], but makes a hard link if the store has the file, and else adds the copy to the store.
pub fn save_shared(folder: &CStr, name: &[u8], file: &Shared<'_>) -> bool {
    /// The space that an optional copy leaves for more important files.
    const SPARE_BYTES: u64 = 256 << 20;
    let Some(whole) = terminated(name) else { return false };
    let mut key = [0; 17];
    for (place, digit) in key[..16].iter_mut().rev().enumerate() {
        *digit = b"0123456789abcdef"[(file.key >> (4 * place)) as usize & 15];
    }
    let save = |folder| {
        let share = |store| link((store, &key), (folder, &whole));
        if exists(folder, &whole)
            || in_folder(file.store, |store| is_sealed(store, &key).then(|| share(store))?).is_some()
        {
            return Some(());
        }
        let spare = if file.is_required { file.reserve_bytes } else { file.reserve_bytes.max(SPARE_BYTES) };
        if !has_room(folder, file.bytes, spare) {
            return None;
        }
        fill(folder, name, Content::Whole(file.fd, file.bytes))?;
        in_folder(file.store, |store| add_to_store((folder, name), (store, &key)));
        Some(())
    };
    in_folder(folder, save).is_some()
}

/// Gives the store a link to a new copy. If another process has stored its copy meanwhile, as the ranks of a job do at
/// their start, that one replaces the new copy.
fn add_to_store((folder, name): (u32, &[u8]), (store, key): (u32, &[u8])) -> Option<()> {
    let (whole, fresh) = (terminated(name)?, temporary(name)?);
    if link((folder, &whole), (store, key)).is_some() {
        return Some(());
    }
    if !is_sealed(store, key) {
        // SAFETY: the name is NUL-terminated.
        unsafe { syscall6(UNLINKAT, store as usize, key.as_ptr().addr(), 0, 0, 0, 0) };
        return link((folder, &whole), (store, key));
    }
    link((store, key), (folder, &fresh))?;
    let (fresh, whole) = (fresh.as_ptr().addr(), whole.as_ptr().addr());
    // SAFETY: both names are NUL-terminated.
    unsafe {
        syscall6(RENAMEAT, folder as usize, fresh, folder as usize, whole, 0, 0);
        // A rename leaves both names if they are links to one file.
        syscall6(UNLINKAT, folder as usize, fresh, 0, 0, 0, 0);
    }
    Some(())
}

/// Opens the file `name` in `folder` for reading.
pub fn open_in(folder: &CStr, name: &[u8]) -> Option<u32> {
    in_folder(folder, |folder| u32::try_from(open(folder, &terminated(name)?, syscall::O_RDONLY)).ok())
}

/// What `fstatfs` says about a file system.
#[derive(Clone, Copy, Debug)]
pub struct FileSystem {
    /// It is tmpfs, where a write through a mapping need not change a file's times.
    pub is_in_memory: bool,
    /// The space that is free for an ordinary user.
    pub free_bytes: u64,
}

/// Describes the file system of an open file.
pub fn file_system(fd: u32) -> Option<FileSystem> {
    const TMPFS_MAGIC: u64 = 0x0102_1994;
    let mut words = [0u64; 15];
    // SAFETY: the buffer has the size of `struct statfs`.
    let result = unsafe { syscall6(FSTATFS, fd as usize, words.as_mut_ptr().addr(), 0, 0, 0, 0) };
    let [kind, block_bytes, blocks, _, free_blocks, ..] = words;
    // A file system without a limit reports no blocks.
    let free_bytes = if blocks == 0 { u64::MAX } else { block_bytes.saturating_mul(free_blocks) };
    (result == 0).then_some(FileSystem { is_in_memory: kind == TMPFS_MAGIC, free_bytes })
}

/// Whether `bytes` more on the file system of `fd` would leave `reserve` free. Without a reserve, only a write can tell.
pub fn has_room(fd: u32, bytes: u64, reserve: u64) -> bool {
    reserve == 0 || file_system(fd).is_none_or(|system| system.free_bytes >= bytes.saturating_add(reserve))
}

fn in_folder<R>(folder: &CStr, operation: impl FnOnce(u32) -> Option<R>) -> Option<R> {
    const O_DIRECTORY: u32 = 0o200_000;
    let folder = u32::try_from(syscall::open(folder.to_bytes_with_nul(), syscall::O_RDONLY | O_DIRECTORY)).ok()?;
    let result = operation(folder);
    syscall::close(folder);
    result
}

const NAME_MAX: usize = 128;

fn terminated(name: &[u8]) -> Option<[u8; NAME_MAX]> {
    let mut whole = [0; NAME_MAX];
    whole[..NAME_MAX - 1].get_mut(..name.len())?.copy_from_slice(name);
    Some(whole)
}

fn exists(folder: u32, name: &[u8]) -> bool {
    u32::try_from(open(folder, name, syscall::O_RDONLY)).map(syscall::close).is_ok()
}

fn is_sealed(folder: u32, name: &[u8]) -> bool {
    let Ok(fd) = u32::try_from(open(folder, name, syscall::O_RDONLY)) else { return false };
    let stat = syscall::file_stat(fd);
    syscall::close(fd);
    stat.is_some_and(|stat| may_be_sealed(stat.changed[1]))
}

/// If this fails, the file is copied again next time.
fn seal(fd: u32) {
    let Some(stat) = syscall::file_stat(fd) else { return };
    let times = [[stat.changed[0], SEAL_NANOSECONDS]; 2];
    // SAFETY: the kernel reads two `struct timespec`. Without a path it changes the open file.
    unsafe { syscall6(UTIMENSAT, fd as usize, 0, times.as_ptr().addr(), 0, 0, 0) };
}

fn link(from: (u32, &[u8]), to: (u32, &[u8])) -> Option<()> {
    const AT_SYMLINK_FOLLOW: usize = 0x400;
    let [old, new] = [from.1, to.1].map(|name| name.as_ptr().addr());
    // SAFETY: both names are NUL-terminated.
    (unsafe { syscall6(LINKAT, from.0 as usize, old, to.0 as usize, new, AT_SYMLINK_FOLLOW, 0) } == 0).then_some(())
}

fn fill(folder: u32, name: &[u8], content: Content<'_>) -> Option<()> {
    const RENAME_NOREPLACE: usize = 1;
    let whole = terminated(name)?;
    if exists(folder, &whole) {
        return Some(());
    }
    let bytes = match content {
        Content::Whole(_, bytes) => bytes,
        Content::Bytes(bytes) => bytes.len() as u64,
    };
    // Writing beyond the program's limit on file size would send it SIGXFSZ.
    if bytes > syscall::file_limit()[0] {
        return None;
    }
    let fresh = temporary(name)?;
    let to = u32::try_from(open(folder, &fresh, syscall::O_WRITE_NEW)).ok()?;
    syscall::set_owners_mode(to);
    let copied = match content {
        Content::Whole(from, bytes) => copy(from, to, bytes),
        Content::Bytes(bytes) => syscall::write(to, bytes) == bytes.len() as isize,
    };
    seal(to);
    syscall::close(to);
    let (fresh, whole) = (fresh.as_ptr().addr(), whole.as_ptr().addr());
    // SAFETY: both names are NUL-terminated.
    unsafe {
        let rename = |number, flags| syscall6(number, folder as usize, fresh, folder as usize, whole, flags, 0);
        // Another process's copy may be in the store by now, so it stays. Some file systems do not know the flag.
        let named = copied && (matches!(rename(RENAMEAT2, RENAME_NOREPLACE), 0 | EEXIST) || rename(RENAMEAT, 0) == 0);
        syscall6(UNLINKAT, folder as usize, fresh, 0, 0, 0, 0);
        named.then_some(())
    }
}

/// `name` with a suffix that no other thread uses, NUL-terminated.
fn temporary(name: &[u8]) -> Option<[u8; NAME_MAX]> {
    let mut fresh = terminated(name)?;
    let mut at = name.len();
    let mut id = syscall::gettid();
    *fresh.get_mut(at)? = b'.';
    while id > 0 {
        at += 1;
        // The last byte stays the terminator.
        if at + 1 >= NAME_MAX {
            return None;
        }
        fresh[at] = b'0' + (id % 10) as u8;
        id /= 10;
    }
    Some(fresh)
}

fn open(folder: u32, name: &[u8], flags: u32) -> isize {
    const O_CLOEXEC: u32 = constants::O_CLOEXEC as u32;
    // SAFETY: the name is NUL-terminated, because its zeroed buffer is longer than any name.
    unsafe { syscall6(OPENAT, folder as usize, name.as_ptr().addr(), (flags | O_CLOEXEC) as usize, 0o600, 0, 0) }
}

/// Makes a reflink if the file system supports it, else copies with `sendfile`.
fn copy(from: u32, to: u32, bytes: u64) -> bool {
    const FICLONE: usize = 0x4004_9409;
    // SAFETY: no pointers.
    if unsafe { syscall6(IOCTL, to as usize, FICLONE, from as usize, 0, 0, 0) } == 0 {
        return true;
    }
    let mut offset = 0u64;
    while offset < bytes {
        let left = (bytes - offset) as usize;
        // SAFETY: the offset is a local, which the call advances; the descriptor's file position is unchanged.
        if unsafe { syscall6(SENDFILE, to as usize, from as usize, (&raw mut offset).addr(), left, 0, 0) } <= 0 {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::{Content, add_to_store, save_file};
    use std::ffi::CString;
    use std::fs::{self, File};
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn copies_that_were_made_at_the_same_time_become_one_file() {
        let folder = std::env::temp_dir().join(format!("relive-share-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let (c_folder, opened) = (CString::new(folder.to_str().unwrap()).unwrap(), File::open(&folder).unwrap());
        let fd = opened.as_raw_fd() as u32;
        for name in [b"one", b"two", b"two"] {
            assert!(save_file(&c_folder, name, Content::Bytes(b"same")));
            assert_eq!(add_to_store((fd, name), (fd, b"key\0")), Some(()));
        }
        let links = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().metadata().unwrap().nlink());
        assert_eq!(links.collect::<Vec<_>>(), [3, 3, 3]);
        fs::remove_dir_all(&folder).unwrap();
    }

    #[test]
    fn a_copy_is_whole_or_not_there_and_stays_as_it_is() {
        let folder = std::env::temp_dir().join(format!("relive-keep-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let c_folder = CString::new(folder.to_str().unwrap()).unwrap();
        fs::write(folder.join("source"), "some bytes").unwrap();
        let source = File::open(folder.join("source")).unwrap();
        let whole = |bytes| Content::Whole(source.as_raw_fd() as u32, bytes);
        assert!(
            save_file(&c_folder, b"copy", whole(10)) && save_file(&c_folder, b"line", Content::Bytes(b"#!/bin/sh"))
        );
        assert!(!save_file(&c_folder, b"short", whole(11)), "the source is shorter");
        assert!(save_file(&c_folder, b"copy", Content::Bytes(b"others")), "the file exists already");
        assert_eq!(fs::read(folder.join("copy")).unwrap(), b"some bytes");
        assert_eq!(fs::read(folder.join("line")).unwrap(), b"#!/bin/sh");
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 3, "nothing else is left");
        fs::remove_dir_all(&folder).unwrap();
        assert!(!save_file(&c_folder, b"copy", whole(10)));
    }
}
