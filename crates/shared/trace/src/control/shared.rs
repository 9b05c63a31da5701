//! The parts of the control block for process-shared memory: clocks of the objects in it, and the files that back it.
//! Only the runtime reads them.

use core::sync::atomic::{AtomicU32, AtomicU64};

/// The clock of an object in memory shared between processes.
#[derive(Debug)]
#[repr(C)]
pub struct SharedObject {
    /// Hash of device, inode and offset; 0 if the entry is free. Set once.
    pub key: AtomicU64,
    /// Lamport clock (recording and replay).
    pub clock: AtomicU64,
    /// The last event in a replay: `thread << 40 | events`.
    pub last: AtomicU64,
}

/// The lock and clock that order atomic instructions on a cache line of process-shared memory.
#[derive(Debug)]
#[repr(C, align(64))]
pub struct SharedLine {
    /// Kernel id of the thread that is executing such an instruction; 0 for none (recording).
    pub holder: AtomicU32,
    /// See [`SharedObject::clock`].
    pub clock: AtomicU64,
    /// See [`SharedObject::last`].
    pub last: AtomicU64,
}

/// A file that is mapped `MAP_SHARED` and writable. The entry's index gives the file's offset in
/// [`super::Control::pool`].
#[derive(Debug)]
#[repr(C)]
pub struct SharedFile {
    /// Hash of the file's identity; 0 if the entry is free. Set once.
    pub key: AtomicU64,
    /// The file's inode; 0 until the process that claimed the entry has stored it.
    pub inode: AtomicU64,
    /// Earlier mappings have filled in the contents up to this offset (replay).
    pub filled_until: AtomicU64,
    /// 1 while a thread is filling in contents.
    pub busy: AtomicU32,
}
