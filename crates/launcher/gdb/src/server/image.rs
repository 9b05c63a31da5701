//! The executable and the libraries of the debugged process, from its auxiliary vector and the loader's list.
//!
//! gdb needs the runtime's call frame information to walk past an interceptor, but must not find its symbols. So the
//! list names a file that has nothing else.

use super::thread_list::escaped;
use object::elf::{SHT_NOBITS, SHT_PROGBITS, SHT_STRTAB};
use object::{Object, ObjectSection};
use relive_checkpoints::auxv::{AT_PHDR, value_of};
use relive_checkpoints::link_map::{self, Entry};
use relive_checkpoints::memory::Memory;
use relive_debuginfo::names::ElfBytes;
use std::fmt::Write as _;
use std::io;
use std::ops::Range;
use std::path::Path;

/// The file of the program.
pub(super) fn executable<'a>(memory: &'a Memory, auxv: &[[u64; 2]]) -> Option<&'a Path> {
    memory.file_at(value_of(auxv, AT_PHDR)?)
}

/// The answer to `qXfer:libraries-svr4:read`. `stand_in` replaces the library whose code is at `runtime`.
pub(super) fn library_list(memory: &Memory, auxv: &[[u64; 2]], runtime: &Range<u64>, stand_in: &Path) -> String {
    let entries = link_map::entries(memory, auxv);
    let first = entries.first().map_or(0, |entry| entry.address);
    let mut list = format!(r#"<library-list-svr4 version="1.0" main-lm="{first:#x}">"#);
    for Entry { address, bias, dynamic } in entries.into_iter().skip(1) {
        // The mapping names the file that the replay uses, which for a packed trace is not the recorded path.
        let Some(path) = (if bias == runtime.start { Some(stand_in) } else { memory.file_at(dynamic) }) else {
            continue;
        };
        let name = escaped(&path.to_string_lossy());
        let _ = write!(
            list,
            r#"<library name="{name}" lm="{address:#x}" l_addr="{bias:#x}" l_ld="{dynamic:#x}" lmid="0x0"/>"#
        );
    }
    list + "</library-list-svr4>"
}

/// Returns an ELF file with the extent of `library`'s code and its `.eh_frame`, and no symbols.
pub(super) fn stand_in(library: &[u8]) -> io::Result<Vec<u8>> {
    const HEADER_BYTES: u64 = 64;
    const NAMES: &[u8] = b"\0.text\0.eh_frame\0.shstrtab\0";
    let file = ElfBytes::parse(library).map_err(io::Error::other)?;
    let section =
        |name| file.section_by_name(name).ok_or_else(|| io::Error::other(format!("the runtime has no {name}")));
    let (text, eh_frame) = (section(".text")?, section(".eh_frame")?);
    let tables = eh_frame.data().map_err(io::Error::other)?;
    let names_at = HEADER_BYTES + tables.len() as u64;
    let headers_at = (names_at + NAMES.len() as u64).next_multiple_of(8);
    // The identification, type and machine are the library's. There are four sections, and the last has the names.
    let mut bytes = library[..24].to_vec();
    let header = [0, 0, headers_at, HEADER_BYTES << 32, 64 << 16 | 4 << 32 | 3 << 48];
    bytes.extend(header.into_iter().flat_map(u64::to_le_bytes));
    bytes.extend(tables.iter().chain(NAMES));
    bytes.resize(headers_at as usize, 0);
    // Each header: name and type, flags, address, offset, size, link and info, alignment, entry size.
    let headers = [
        [0; 8],
        [1 | u64::from(SHT_NOBITS.0) << 32, 6, text.address(), HEADER_BYTES, text.size(), 0, 1, 0],
        [7 | u64::from(SHT_PROGBITS.0) << 32, 2, eh_frame.address(), HEADER_BYTES, tables.len() as u64, 0, 8, 0],
        [0x11 | u64::from(SHT_STRTAB.0) << 32, 0, 0, names_at, NAMES.len() as u64, 0, 1, 0],
    ];
    bytes.extend(headers.into_iter().flatten().flat_map(u64::to_le_bytes));
    Ok(bytes)
}
