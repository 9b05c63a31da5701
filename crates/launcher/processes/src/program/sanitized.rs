//! Detects programs built with `ThreadSanitizer`, which needs the whole address space in its own layout.
//!
//! The ELF header does not show this, so the dynamic string table is searched for `__tsan_init`.

use object::LittleEndian;
use object::elf::{DT_STRSZ, DT_STRTAB, FileHeader64, PT_DYNAMIC, PT_LOAD, ProgramHeader64};
use object::read::elf::{FileHeader as _, ProgramHeader as _};
use std::fs::File;
use std::os::unix::fs::FileExt as _;

/// The function that every instrumented program calls first.
const INIT: &[u8] = b"\0__tsan_init\0";
/// The largest string table that is read.
const STRING_TABLE_BYTES_MAX: u64 = 1 << 30;

/// Whether the program in `file`, which starts with `head`, was built with `ThreadSanitizer`. Returns `false` if that
/// cannot be determined.
pub(super) fn uses_thread_sanitizer(file: &File, head: &[u8]) -> bool {
    names(file, head).is_some_and(|names| memchr::memmem::find(&names, INIT).is_some())
}

/// Reads the dynamic string table (`DT_STRTAB`).
fn names(file: &File, head: &[u8]) -> Option<Vec<u8>> {
    let header = FileHeader64::<LittleEndian>::parse(head).ok()?;
    let segments: &[ProgramHeader64<_>] = header.program_headers(LittleEndian, head).ok()?;
    let of = |kind| segments.iter().filter(move |segment| segment.p_type(LittleEndian) == kind);
    let (offset, bytes) = of(PT_DYNAMIC).next()?.file_range(LittleEndian);
    let dynamic = read(file, offset, bytes)?;
    let word = |bytes: &[u8]| bytes.first_chunk().map(|word| u64::from_le_bytes(*word));
    let entry = |wanted: u32| {
        let mut entries = dynamic.chunks_exact(16);
        entries.find(|entry| word(entry) == Some(wanted.into())).and_then(|entry| word(&entry[8..]))
    };
    let (address, bytes) = (entry(DT_STRTAB)?, entry(DT_STRSZ)?);
    let holds = |segment: &&ProgramHeader64<LittleEndian>| {
        address.checked_sub(segment.p_vaddr(LittleEndian)).is_some_and(|at| at < segment.p_filesz(LittleEndian))
    };
    let segment = of(PT_LOAD).find(holds)?;
    read(file, address - segment.p_vaddr(LittleEndian) + segment.p_offset(LittleEndian), bytes)
}

fn read(file: &File, offset: u64, bytes: u64) -> Option<Vec<u8>> {
    let end = offset.checked_add(bytes)?;
    if bytes > STRING_TABLE_BYTES_MAX || end > file.metadata().ok()?.len() {
        return None;
    }
    let mut content = vec![0; usize::try_from(bytes).ok()?];
    file.read_exact_at(&mut content, offset).ok()?;
    Some(content)
}
