//! A packed trace: one file that holds a trace and every file that its replay really opens.
//!
//! ```text
//! head     a skippable frame of zstd: length and checksum of what follows
//! body     a zstd frame: a tar archive of the trace's files, the index of the
//!          recording machine's files, and those files by their numbers
//! ```
//!
//! `tar --zstd -tf` can list it. Length and checksum are verified before anything is unpacked. The index then gives the
//! original path of each file; paths that could escape the target folder are rejected.

mod index;

pub use index::{INDEX, Index, IndexError, PackedFile, PackedLink};

use twox_hash::XxHash3_64;

/// File name extension of a packed trace.
pub const EXTENSION: &str = "relive";
/// The archive's folder for the recording machine's files, each named by its number.
pub const CONTENTS: &str = "content";
/// Version of the header and the archive.
pub const VERSION: u32 = 1;
/// Size of the header.
pub const HEAD_BYTES: usize = 56;

/// `0x184D2A50`, the magic of a skippable zstd frame. The next word is the number of bytes to skip.
const SKIPPABLE: [u8; 4] = [0x50, 0x2A, 0x4D, 0x18];
const MAGIC: [u8; 8] = *b"RLVPACK\x1a";

/// The header that precedes the compressed archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// Size of the compressed archive.
    pub packed: u64,
    /// Size of the archive after decompression.
    pub unpacked: u64,
    /// XXH3 of the compressed archive.
    pub checksum: u64,
}

/// Why the header of a packed trace is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeadError {
    /// The file is not a packed trace.
    #[error("not a packed trace")]
    Other,
    /// The file has this newer version.
    #[error("it was packed by a newer relive (pack format {0}); use that version")]
    Newer(u32),
    /// The header fails its checksum.
    #[error("its header is damaged")]
    Damaged,
}

impl Head {
    /// Whether `bytes` start with the magic numbers of a packed trace.
    pub fn has_magic(bytes: &[u8]) -> bool {
        bytes.starts_with(&SKIPPABLE) && bytes.get(8..16) == Some(&MAGIC)
    }

    /// Encodes the header, including its own checksum.
    pub fn to_bytes(self) -> [u8; HEAD_BYTES] {
        let mut bytes = [0; HEAD_BYTES];
        let frame_bytes = (HEAD_BYTES - 8) as u32;
        let parts: [&[u8]; 8] = [
            &SKIPPABLE,
            &frame_bytes.to_le_bytes(),
            &MAGIC,
            &VERSION.to_le_bytes(),
            &[0; 4],
            &self.packed.to_le_bytes(),
            &self.unpacked.to_le_bytes(),
            &self.checksum.to_le_bytes(),
        ];
        let end = HEAD_BYTES - size_of::<u64>();
        bytes[..end].copy_from_slice(&parts.concat());
        let own = XxHash3_64::oneshot(&bytes[..end]);
        bytes[end..].copy_from_slice(&own.to_le_bytes());
        bytes
    }

    /// Parses and verifies a header.
    ///
    /// # Errors
    /// [`HeadError`].
    pub fn parse(bytes: &[u8; HEAD_BYTES]) -> Result<Self, HeadError> {
        let word = |at: usize| bytes[at..].first_chunk().map_or(0, |word| u64::from_le_bytes(*word));
        if !Self::has_magic(bytes) {
            return Err(HeadError::Other);
        }
        match word(16) as u32 {
            VERSION => {}
            newer @ VERSION.. => return Err(HeadError::Newer(newer)),
            _ => return Err(HeadError::Damaged),
        }
        let head = Self { packed: word(24), unpacked: word(32), checksum: word(40) };
        if head.to_bytes() == *bytes { Ok(head) } else { Err(HeadError::Damaged) }
    }
}
