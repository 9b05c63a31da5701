//! Where the processes of a recording keep their translated code for later ones.

use super::FOLDER_BYTES_MAX;
use core::sync::atomic::{AtomicU32, AtomicU64};

/// The most that one recording writes, and that the launcher keeps of all recordings.
pub const BYTES_MAX: u64 = 512 << 20;

/// The settings of one recording.
#[derive(Debug)]
#[repr(C)]
pub struct SavedCode {
    /// The start of each file's absolute path, and then zeros. It is empty if no code is kept.
    pub prefix: [u8; FOLDER_BYTES_MAX],
    /// The size of the files that its processes have written.
    pub written_bytes: AtomicU64,
    /// A process that has translated fewer blocks writes none.
    pub blocks_min: AtomicU32,
}
