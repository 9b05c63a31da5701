//! All that a halted process shows at one moment.

use crate::auxv::{self, Auxv};
use crate::memory::Memory;
use crate::threads::Thread;
use relive_processes::maps::Mapping;
use relive_sys::image::address_map::SCRATCH;
use relive_sys::linux::syscall::{CODE_CACHE, RUNTIME_AREA};
use std::path::Path;

/// A halted process. It is valid until the process runs again.
#[derive(Debug)]
pub struct Halt {
    /// Its memory.
    pub memory: Memory,
    /// The program's mappings.
    pub mappings: Vec<Mapping>,
    /// Its live threads. The running one is the first.
    pub threads: Vec<Thread>,
    /// The signal that is about to end it, or 0.
    pub signal: u32,
    /// The address of that signal's `siginfo_t`.
    pub(crate) siginfo: u64,
    /// The kernel's id of the running thread.
    pub(crate) tid: u32,
    /// Its auxiliary vector.
    pub auxv: Auxv,
    /// The code of the runtime.
    pub runtime: std::ops::Range<u64>,
}

impl Halt {
    /// The file of the program.
    pub fn program(&self) -> Option<&Path> {
        self.memory.file_at(auxv::entry_point(&self.auxv)?)
    }
}

/// Whether `mapping` is neither the runtime's nor the kernel's.
pub(crate) fn is_of_program(mapping: &Mapping) -> bool {
    let start = mapping.range.start as usize;
    let is_of_kernel = mapping.path.as_os_str().as_encoded_bytes().starts_with(b"[v");
    !(SCRATCH..RUNTIME_AREA.end).contains(&start) && !CODE_CACHE.contains(&start) && !is_of_kernel
}
