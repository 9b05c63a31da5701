//! Reads a few bytes of an ELF file's code by their file address, for the unwinder and the decoders of instructions.
//!
//! A read costs one system call, however large the segment is.

use crate::names::{base_name, elf};
use iced_x86::{Decoder, DecoderOptions, Instruction, Mnemonic, OpKind};
use object::{Object, ObjectSection, ObjectSegment};
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The maximum length of an x86 instruction.
pub const INSTRUCTION_BYTES_MAX: usize = 15;

/// Whether the instruction is an atomic read-modify-write.
pub fn is_locked(instruction: &Instruction) -> bool {
    let has_memory = || instruction.op_kinds().any(|kind| kind == OpKind::Memory);
    instruction.has_lock_prefix() || instruction.mnemonic() == Mnemonic::Xchg && has_memory()
}

/// Whether the code of the file at `path` has such an instruction.
pub(crate) fn has_locked_instruction(path: &Path) -> bool {
    let found = elf::with_elf(path, |file| {
        let code = file.section_by_name(".text").and_then(|section| section.data().ok()).unwrap_or_default();
        Decoder::new(64, code, DecoderOptions::NONE).iter().any(|instruction| is_locked(&instruction))
    });
    found == Some(true)
}

/// Whether a package has installed the file at this recorded path. The user's own builds may be in `/usr/local` or `/usr/src`.
pub fn is_of_system(path: &str) -> bool {
    let rest = path.strip_prefix("/usr").unwrap_or(path);
    ["/bin/", "/sbin/", "/lib/", "/lib64/", "/libexec/"].iter().any(|folder| rest.starts_with(folder))
}

/// Whether the file at this recorded path is a shared library that a package has installed.
pub fn is_system_library(path: &str) -> bool {
    is_of_system(path) && base_name(path).split('.').skip(1).any(|extension| extension == "so")
}

/// Whether the file at `path` has Rust's standard library linked in, whose panic messages name its source files.
pub fn has_rust(path: &Path) -> bool {
    const SOURCES: &[u8] = b"library/std/src/";
    let found = elf::with_elf(path, |file| {
        let constants = file.section_by_name(".rodata").and_then(|section| section.data().ok()).unwrap_or_default();
        memchr::memmem::find(constants, SOURCES).is_some()
    });
    found == Some(true)
}

/// An open ELF file.
#[derive(Debug)]
pub struct CodeFile {
    file: File,
    /// The addresses of each segment's contents, and their offset in the file.
    segments: Vec<(Range<u64>, u64)>,
}

impl CodeFile {
    /// Opens the file at `path`; `None` if it can't be read as ELF.
    pub fn open(path: &Path) -> Option<Self> {
        let segments = elf::with_elf(path, |file| {
            let segments = file.segments().map(|segment| {
                let (offset, size) = segment.file_range();
                (segment.address()..segment.address().saturating_add(size), offset)
            });
            segments.collect()
        })?;
        Some(Self { file: File::open(path).ok()?, segments })
    }

    /// The `count` bytes at `address`, or fewer at the end of a segment.
    pub fn bytes(&self, address: u64, count: usize) -> Option<Vec<u8>> {
        let (range, offset) = self.segments.iter().find(|(range, _)| range.contains(&address))?;
        let mut bytes = vec![0; count.min((range.end - address) as usize)];
        self.file.read_exact_at(&mut bytes, offset.checked_add(address - range.start)?).ok()?;
        Some(bytes)
    }

    /// The instruction at `address`.
    pub fn instruction(&self, address: u64) -> Option<Instruction> {
        let bytes = self.bytes(address, INSTRUCTION_BYTES_MAX)?;
        let instruction = Decoder::with_ip(64, &bytes, address, DecoderOptions::NONE).decode();
        (!instruction.is_invalid()).then_some(instruction)
    }
}

#[cfg(test)]
mod tests {
    use super::{is_of_system, is_system_library};

    #[test]
    fn programs_are_no_libraries() {
        assert!(["/usr/lib/x86_64-linux-gnu/libtbb.so.12.8", "/lib64/a.so"].into_iter().all(is_system_library));
        let others = ["/usr/bin/node", "/usr/lib/postgresql/15/bin/postgres", "/usr/local/lib/a.so", "/lib/a.solve"];
        assert!(!others.into_iter().any(is_system_library));
    }

    #[test]
    fn the_users_own_builds_are_no_part_of_the_system() {
        assert!(["/usr/bin/node", "/lib/x86_64-linux-gnu/libtbb.so", "/usr/lib64/a.so"].into_iter().all(is_of_system));
        assert!(!["/usr/local/bin/a", "/usr/src/app/a", "/home/a/bin/a", "/library/a"].into_iter().any(is_of_system));
    }
}
