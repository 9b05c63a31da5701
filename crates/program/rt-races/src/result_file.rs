//! The small append-only files in which the detector passes its results to the launcher.
//!
//! A replayed process may be killed between any two instructions and has no descriptors to spare. Each record is
//! therefore written with a single `write`, so it is either complete or absent, to a file that is opened just for that.
//! The launcher creates the folder.

use alloc::vec::Vec;
use relive_rt::state::control;
use relive_sys::linux::syscall;

const APPEND: u32 = 0o2000;

/// A result file in the session's races folder. Each process image has its own.
#[derive(Debug)]
pub(super) struct ResultFile {
    /// The zero-terminated path.
    path: Vec<u8>,
}

impl ResultFile {
    /// Names the result file of this process image. The file is created with the first record.
    pub(super) fn new(name: &str) -> Self {
        let mut path = control::races_folder().to_vec();
        path.push(b'/');
        path.extend_from_slice(name.as_bytes());
        path.extend_from_slice(alloc::format!("-{}\0", control::process()).as_bytes());
        Self { path }
    }

    /// Appends a record. If the disk is full the record is lost; the launcher reports that, because the end record is
    /// missing.
    pub(super) fn append(&self, words: &[u64]) {
        let fd = syscall::open(&self.path, syscall::O_WRITE_NEW | APPEND);
        let Ok(fd) = u32::try_from(fd) else { return };
        let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
        // The soft file size limit is meant for the program, whose own writes and `getrlimit` are only emulated in a
        // replay.
        let [soft, hard] = syscall::file_limit();
        if soft < hard {
            syscall::set_file_limit([hard; 2]);
        }
        syscall::write(fd, &bytes);
        syscall::close(fd);
    }
}

/// Creates an empty file in the races folder.
pub(super) fn create_marker(name: &str) {
    ResultFile { path: [control::races_folder(), b"/", name.as_bytes(), &[0]].concat() }.append(&[]);
}

/// Reads the words of an input file that the launcher has prepared for this pass.
pub(super) fn read_input(name: &str) -> Vec<u64> {
    let mut path = control::races_folder().to_vec();
    path.push(b'/');
    path.extend_from_slice(name.as_bytes());
    path.push(0);
    let mut words = Vec::new();
    let Ok(fd) = u32::try_from(syscall::open(&path, syscall::O_RDONLY)) else { return words };
    let mut bytes = [0u8; 4096];
    loop {
        let count = syscall::read_at(fd, &mut bytes, words.len() as u64 * 8);
        let Some(read) = usize::try_from(count).ok().filter(|&count| count >= 8) else { break };
        words.extend(bytes[..read].as_chunks::<8>().0.iter().map(|word| u64::from_le_bytes(*word)));
    }
    syscall::close(fd);
    words
}
