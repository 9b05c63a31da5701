//! Tells the processes of a session from all others.
//!
//! A replayed program can write any id into the control block. So the launcher asks here before it signals a process, or
//! opens its memory.

use super::NAME;
use relive_processes::maps::{self, Mapping};
use std::path::Path;

/// The processes that have one control block mapped, except the launcher. A process that has only reused the id of
/// one that has ended is not among them.
#[derive(Clone, Copy, Debug)]
pub struct Members {
    pub(super) inode: u64,
}

impl Members {
    /// Whether the process or thread `id` is one of them.
    pub fn contain(self, id: u32) -> bool {
        self.contain_with(id, &maps::of(id).unwrap_or_default())
    }

    /// The same for a caller that has read its `mappings`.
    pub fn contain_with(self, id: u32, mappings: &[Mapping]) -> bool {
        let is_block = |it: &Mapping| it.inode == self.inode && it.path.to_string_lossy().contains(NAME);
        mappings.iter().any(is_block) && !Path::new(&format!("/proc/self/task/{id}")).exists()
    }
}
