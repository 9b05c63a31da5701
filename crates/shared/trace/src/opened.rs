//! `opened.list`: the files that each process image was started from. These are the program, the dynamic loader,
//! libraries, and any other file that the loader opened before the runtime began to intercept its system calls.
//!
//! `relive pack` uses the list to decide which files to include. Each image appends one block when it starts:
//!
//! ```text
//! image: u32   bytes of entries: u32, or INCOMPLETE without entries
//! entry: size, seconds and nanoseconds of its last change, device, inode: u64 each   full path, ended by zero
//! ```

/// File name of the list in the trace folder, with a leading slash.
pub const OPENED: &str = "/opened.list";
/// Size of a block's header.
pub const HEAD_BYTES: usize = 8;
/// Replaces a block's length if the image opened more files than its list could hold.
pub const INCOMPLETE: u32 = u32::MAX;
/// Replaces size, time, device and inode for a path that was looked up and found, but not opened.
pub const FOUND_ONLY: [u64; 5] = [u64::MAX; 5];
/// The folder of a packed trace that represents the recording machine's root, with a leading slash.
pub const ROOT: &str = "/files";

/// First byte of the recorded data for an `mmap` of a program or library. The file's size, modification time (seconds,
/// nanoseconds) and path follow.
pub const NAMED: u8 = b'N';

#[cfg(feature = "std")]
pub use list::{Malformed, OpenedFile, block, by_image, entries_of, parse};

#[cfg(feature = "std")]
mod list {
    use super::INCOMPLETE;
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;
    use std::path::PathBuf;

    /// A file, as it was when an image opened it.
    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub struct OpenedFile {
        /// The path by which the file was opened.
        pub path: PathBuf,
        /// Size, modification time (seconds, nanoseconds), device and inode; or [`FOUND_ONLY`].
        pub identity: [u64; 5],
    }

    /// Why a list can't be used.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
    pub enum Malformed {
        /// The image with this index opened more files than its list could hold.
        #[error("process image {0} opened more files than the list can hold")]
        Incomplete(u32),
        /// The list is malformed or truncated at this offset.
        #[error("it is damaged at byte {0}")]
        Damaged(usize),
    }

    /// Parses a list and returns the files of all images. A file may occur more than once.
    ///
    /// # Errors
    /// [`Malformed`] if the list is damaged or incomplete.
    pub fn parse(list: &[u8]) -> Result<Vec<OpenedFile>, Malformed> {
        let mut all = Vec::new();
        for (image, files) in by_image(list)? {
            all.extend(files.ok_or(Malformed::Incomplete(image))?);
        }
        Ok(all)
    }

    /// The index of an image, and the files that it opened if the list is complete.
    pub(super) type OfImage = (u32, Option<Vec<OpenedFile>>);

    /// Parses a list and returns each image with its files, or with `None` if its list overflowed.
    ///
    /// # Errors
    /// [`Malformed::Damaged`].
    pub fn by_image(list: &[u8]) -> Result<Vec<OfImage>, Malformed> {
        let mut images = Vec::new();
        let mut rest = list;
        while !rest.is_empty() {
            let damaged = Malformed::Damaged(list.len() - rest.len());
            let ([image, bytes], tail) = words(rest).ok_or(damaged)?;
            if bytes == INCOMPLETE {
                images.push((image, None));
                rest = tail;
                continue;
            }
            let mut files = Vec::new();
            let (mut entries, after) = tail.split_at_checked(bytes as usize).ok_or(damaged)?;
            while !entries.is_empty() {
                let damaged = Malformed::Damaged(list.len() - after.len() - entries.len());
                let (file, others) = entry(entries).ok_or(damaged)?;
                files.push(file);
                entries = others;
            }
            images.push((image, Some(files)));
            rest = after;
        }
        Ok(images)
    }

    /// The files in the entries of one block, up to the first that is malformed.
    pub fn entries_of(entries: &[u8]) -> Vec<OpenedFile> {
        std::iter::successors(entry(entries), |(_, rest)| entry(rest)).map(|(file, _)| file).collect()
    }

    /// The block of an image that has opened these `files`.
    pub fn block(image: u32, files: &[OpenedFile]) -> Vec<u8> {
        let encode = |file: &OpenedFile| {
            [file.identity.map(u64::to_le_bytes).as_flattened(), file.path.as_os_str().as_bytes(), &[0]].concat()
        };
        let entries: Vec<u8> = files.iter().flat_map(encode).collect();
        [[image, entries.len() as u32].map(u32::to_le_bytes).as_flattened(), &entries].concat()
    }

    fn words(bytes: &[u8]) -> Option<([u32; 2], &[u8])> {
        let (one, rest) = bytes.split_first_chunk()?;
        let (other, rest) = rest.split_first_chunk()?;
        Some(([*one, *other].map(u32::from_le_bytes), rest))
    }

    fn entry(bytes: &[u8]) -> Option<(OpenedFile, &[u8])> {
        let mut identity = [0; 5];
        let mut rest = bytes;
        for word in &mut identity {
            let (first, tail) = rest.split_first_chunk()?;
            (*word, rest) = (u64::from_le_bytes(*first), tail);
        }
        let end = rest.iter().position(|&byte| byte == 0)?;
        let path = PathBuf::from(OsStr::from_bytes(&rest[..end]));
        path.is_absolute().then(|| (OpenedFile { path, identity }, &rest[end + 1..]))
    }
}
