//! Writes a halted process as an ELF core file, in the form that Linux gives one; see `core(5)` and `elf(5)`.
//!
//! A page that the process has never touched, or that is all zeroes, is a hole in the file. A mapping of a file that the
//! process has not changed is only named.

mod notes;
pub(crate) mod vectors;

use crate::halt::Halt;
use object::elf::{self, FileHeader64, ProgramFlags, ProgramHeader64, ProgramType};
use object::{LittleEndian as LE, U32, U64, bytes_of, bytes_of_slice, from_bytes};
use relive_processes::maps::Mapping;
use relive_processes::procfs;
use relive_sys::linux::syscall::RUNTIME_AREA;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

const PAGE: u64 = relive_sys::linux::constants::PAGE as u64;
const HEADER_BYTES: u64 = size_of::<FileHeader64<LE>>() as u64;
const SEGMENT_HEADER_BYTES: u64 = size_of::<ProgramHeader64<LE>>() as u64;
/// The header has 16 bits for the number of segments, and its largest value has another meaning.
const SEGMENTS_MAX: u64 = elf::PN_XNUM as u64 - 1;
/// Reading the page table of a larger mapping takes too long. Only sanitizers have such mappings.
pub const MAPPING_BYTES_MAX: u64 = 1 << 38;
/// No mapping of a [`Halt`] lies here.
pub const SPARE_ADDRESS: u64 = RUNTIME_AREA.start as u64;
/// This many pages are looked up or copied at a time.
const PAGES_AT_ONCE: u64 = 1 << 9;
/// Bits of an entry of `/proc/PID/pagemap`.
const IS_PRESENT_OR_SWAPPED: u64 = 3 << 62;
const IS_OF_FILE: u64 = 1 << 61;

/// What a core file says about its process besides its state.
#[derive(Clone, Debug, Default)]
pub struct Identity {
    /// Its command line.
    pub command: String,
    /// The id of each of [`Halt::threads`].
    pub thread_ids: Vec<u32>,
    /// Its process id.
    pub pid: u32,
}

/// Memory that the file has in place of the process's. One at [`SPARE_ADDRESS`] gets a segment of its own.
#[derive(Clone, Debug)]
pub struct Patch {
    /// Its address.
    pub address: u64,
    /// Its contents.
    pub bytes: Vec<u8>,
}

struct Segment<'a> {
    mapping: &'a Mapping,
    /// How many of its first bytes the file has room for.
    bytes: u64,
    /// The parts of those that may not be zeroes.
    parts: Vec<Range<u64>>,
}

/// The pages in `range` that belong to the process itself, and not to a file.
fn own_pages(page_map: &File, range: &Range<u64>) -> io::Result<Vec<Range<u64>>> {
    const ENTRIES_AT_ONCE: u64 = 1 << 16;
    let mut parts: Vec<Range<u64>> = Vec::new();
    for start in range.clone().step_by((ENTRIES_AT_ONCE * PAGE) as usize) {
        let mut bytes = vec![0; 8 * ENTRIES_AT_ONCE.min((range.end - start) / PAGE) as usize];
        page_map.read_exact_at(&mut bytes, start / PAGE * 8)?;
        if bytes == vec![0; bytes.len()] {
            continue;
        }
        for (page, &entry) in (start..).step_by(PAGE as usize).zip(bytes.as_chunks().0) {
            let entry = u64::from_le_bytes(entry);
            match parts.last_mut() {
                _ if entry & IS_PRESENT_OR_SWAPPED == 0 || entry & IS_OF_FILE != 0 => {}
                Some(last) if last.end == page => last.end += PAGE,
                _ => parts.push(page..page + PAGE),
            }
        }
    }
    Ok(parts)
}

/// The starts of the mappings that have pages of the process's own.
fn written_mappings(tid: u32) -> io::Result<BTreeSet<u64>> {
    let mut written = BTreeSet::new();
    let mut start = 0;
    for line in fs::read(procfs::path(tid, "smaps"))?.split(|&byte| byte == b'\n') {
        if let Some(mapping) = Mapping::parse(line) {
            start = mapping.range.start;
        } else if (line.starts_with(b"Anonymous:") || line.starts_with(b"Swap:")) && !line.ends_with(b" 0 kB") {
            written.insert(start);
        }
    }
    Ok(written)
}

impl<'a> Segment<'a> {
    fn of(mapping: &'a Mapping, page_map: &File, written: &BTreeSet<u64>) -> io::Result<Self> {
        let range = &mapping.range;
        let whole = range.end - range.start;
        let first =
            |bytes: u64| Self { mapping, bytes, parts: std::iter::once(range.start..range.start + bytes).collect() };
        // Runtimes reserve far more addresses than they use.
        let is_only_reserved = !mapping.is_readable() && !mapping.is_shared() && !written.contains(&range.start);
        if whole > MAPPING_BYTES_MAX || is_only_reserved {
            return Ok(first(0));
        }
        if !mapping.is_file() {
            return Ok(Self { mapping, bytes: whole, parts: own_pages(page_map, range)? });
        }
        // The runtime has patched the code, which the program never sees.
        let is_changed = !mapping.is_text() && (mapping.is_writable() || !own_pages(page_map, range)?.is_empty());
        // Debuggers find a file's build-id in its first page.
        Ok(first(if is_changed || !mapping.path.is_file() {
            whole
        } else if mapping.offset == 0 {
            PAGE
        } else {
            0
        }))
    }

    fn flags(&self) -> ProgramFlags {
        let flag = |is_set, flag| if is_set { flag } else { ProgramFlags(0) };
        flag(self.mapping.is_executable(), elf::PF_X)
            | flag(self.mapping.is_writable(), elf::PF_W)
            | flag(self.mapping.is_readable(), elf::PF_R)
    }

    fn copy(&self, halt: &Halt, file: &File, offset: u64) -> io::Result<()> {
        const ZEROES: [u8; PAGE as usize] = [0; _];
        for part in &self.parts {
            for start in part.clone().step_by((PAGES_AT_ONCE * PAGE) as usize) {
                let mut bytes = vec![0; (part.end - start).min(PAGES_AT_ONCE * PAGE) as usize];
                halt.memory.read(start, &mut bytes);
                let mut at = offset + (start - self.mapping.range.start);
                for pages in bytes.as_chunks().0.chunk_by(|one, next| (*one == ZEROES) == (*next == ZEROES)) {
                    if pages[0] != ZEROES {
                        file.write_all_at(pages.as_flattened(), at)?;
                    }
                    at += pages.len() as u64 * PAGE;
                }
            }
        }
        Ok(())
    }
}

fn file_header(segments: u16) -> FileHeader64<LE> {
    let zeroes = [0u64; HEADER_BYTES as usize / 8];
    let mut header: FileHeader64<LE> = *from_bytes(bytes_of_slice(&zeroes)).expect("the size is that of a header").0;
    header.e_ident.magic = elf::ELFMAG;
    header.e_ident.class = elf::ELFCLASS64;
    header.e_ident.data = elf::ELFDATA2LSB;
    header.e_ident.version = elf::EV_CURRENT;
    header.e_type.set(LE, elf::ET_CORE);
    header.e_machine.set(LE, elf::EM_X86_64);
    header.e_version.set(LE, elf::EV_CURRENT.0.into());
    header.e_phoff.set(LE, HEADER_BYTES);
    header.e_ehsize.set(LE, HEADER_BYTES as u16);
    header.e_phentsize.set(LE, SEGMENT_HEADER_BYTES as u16);
    header.e_phnum.set(LE, segments);
    header
}

fn segment_header(
    kind: ProgramType,
    flags: ProgramFlags,
    offset: u64,
    bytes: u64,
    memory: &Range<u64>,
) -> ProgramHeader64<LE> {
    ProgramHeader64 {
        p_type: U32::new(LE, kind),
        p_flags: U32::new(LE, flags),
        p_offset: U64::new(LE, offset),
        p_vaddr: U64::new(LE, memory.start),
        p_paddr: U64::new(LE, 0),
        p_filesz: U64::new(LE, bytes),
        p_memsz: U64::new(LE, memory.end - memory.start),
        p_align: U64::new(LE, if kind == elf::PT_NOTE { 4 } else { PAGE }),
    }
}

/// Writes `halt` to `file`, which must be empty.
///
/// # Errors
/// If the file cannot be written, or the process has more mappings than its header can count.
pub fn write(halt: &Halt, identity: &Identity, patches: &[Patch], file: &File) -> io::Result<()> {
    let page_map = File::open(procfs::path(halt.tid, "pagemap"))?;
    let written = written_mappings(halt.tid)?;
    let segments = halt.mappings.iter().map(|mapping| Segment::of(mapping, &page_map, &written));
    let segments = segments.collect::<io::Result<Vec<_>>>()?;
    let spare = patches.iter().find(|patch| patch.address == SPARE_ADDRESS);
    let count = 1 + segments.len() as u64 + u64::from(spare.is_some());
    if count > SEGMENTS_MAX {
        return Err(io::Error::other(format!("the process has more than {SEGMENTS_MAX} mappings")));
    }
    let notes = notes::of(halt, identity);
    let notes_at = HEADER_BYTES + count * SEGMENT_HEADER_BYTES;
    let mut headers = vec![segment_header(elf::PT_NOTE, ProgramFlags(0), notes_at, notes.len() as u64, &(0..0))];
    let mut offset = (notes_at + notes.len() as u64).next_multiple_of(PAGE);
    for segment in &segments {
        let range = &segment.mapping.range;
        headers.push(segment_header(elf::PT_LOAD, segment.flags(), offset, segment.bytes, range));
        segment.copy(halt, file, offset)?;
        let fits = |it: &&Patch| {
            range.start <= it.address && it.address + it.bytes.len() as u64 <= range.start + segment.bytes
        };
        for patch in patches.iter().filter(fits) {
            file.write_all_at(&patch.bytes, offset + (patch.address - range.start))?;
        }
        offset += segment.bytes;
    }
    if let Some(Patch { address, bytes }) = spare {
        let size = (bytes.len() as u64).next_multiple_of(PAGE);
        headers.push(segment_header(elf::PT_LOAD, elf::PF_R, offset, size, &(*address..address + size)));
        file.write_all_at(bytes, offset)?;
        offset += size;
    }
    file.write_all_at(&[bytes_of(&file_header(count as u16)), bytes_of_slice(&headers), &notes].concat(), 0)?;
    file.set_len(offset)
}
