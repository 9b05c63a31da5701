//! Finds function bounds and instruction boundaries in an ELF file, so that only real instructions are patched.
//!
//! Bounds come from `.eh_frame_hdr`, which covers nearly every function, whatever the compiler, and survives stripping.
//! The fallbacks are the symbol tables ([`symbols`]) and decoder resynchronisation ([`resync`]). Everything works on
//! file offsets, so the file need not be loaded yet.

mod address_taken;
pub(crate) mod marks;
mod reachable;
mod resync;
mod symbols;

pub use symbols::{Symbol, each_function, each_symbol};

use crate::analysis::decode::{Instruction, length};
use crate::old_rules;
use core::cell::OnceCell;
use core::ops::Range;
use marks::OffsetSet;
use reachable::Reachability;
use relive_sys::image::elf::{EXECUTABLE, Elf, HEADER_BYTES, LOAD, Segment};
use relive_sys::linux::constants;
use relive_sys::linux::syscall::{self, Stat};

/// `PT_GNU_EH_FRAME`.
const PT_GNU_EH_FRAME: u32 = 0x6474_E550;
/// The version and encodings of `.eh_frame_hdr` that every linker writes: 4-byte offsets, relative to the field or to
/// the table.
const HEAD: [u8; 4] = [1, 0x1B, 0x03, 0x3B];
const ENTRY_BYTES: usize = 8;
/// How many `PT_LOAD` segments are kept parsed. Linkers emit four to ten, and each run of `patchelf` may add one. Under
/// the old rules, a file with more is not analysed.
const LOADED_MAX: usize = 32;

/// An open file that is mapped whole when its bytes are first needed.
#[derive(Debug)]
pub struct File {
    descriptor: u32,
    stat: Option<Stat>,
    length: usize,
    mapping: OnceCell<usize>,
}

impl File {
    /// Wraps an open descriptor.
    pub fn open(descriptor: u32) -> Self {
        let stat = syscall::file_stat(descriptor).filter(Stat::is_regular);
        let length = stat.map_or(0, |stat| stat.size as usize);
        Self { descriptor, stat, length, mapping: OnceCell::new() }
    }

    /// The scan-cache key for a range of the file, see [`Stat::range_key`]. `None` unless it is a regular file.
    pub fn range_key(&self, length: usize, offset: usize) -> Option<u64> {
        self.stat.map(|stat| old_rules::cache_key(stat.range_key(length, offset)))
    }

    /// The file descriptor.
    pub fn descriptor(&self) -> u32 {
        self.descriptor
    }

    /// Clips `range`, a mapping of the file from `offset` on, to the end of the file. Bytes past that cannot be read.
    pub fn clip_to_file(&self, range: &Range<usize>, offset: usize) -> Range<usize> {
        range.start..range.end.min(range.start.saturating_add(self.length.saturating_sub(offset)))
    }

    /// The whole file; empty if it cannot be mapped.
    pub fn bytes(&self) -> &[u8] {
        const MAP_PRIVATE: u32 = constants::MAP_PRIVATE as u32;
        let map = || usize::try_from(syscall::mmap(self.length, MAP_PRIVATE, self.descriptor as i32, 0)).unwrap_or(0);
        match *self.mapping.get_or_init(map) {
            0 => &[],
            // SAFETY: the mapping has this length and lives as long as `self`.
            at => unsafe { core::slice::from_raw_parts(at as *const u8, self.length) },
        }
    }
}

impl Drop for File {
    fn drop(&mut self) {
        if let Some(&at) = self.mapping.get().filter(|&&at| at != 0) {
            // SAFETY: `self` owns the mapping, and no borrow of it is left.
            unsafe { syscall::munmap(at, self.length) };
        }
    }
}

/// Whether an instruction has its opcode at a given file offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// Yes, and the instruction starts at this offset.
    At(usize),
    /// No instruction has its opcode there.
    Nothing,
    /// The bytes may be code or data.
    Unsure,
}

impl Found {
    /// Makes the offset relative to the file offset `start`.
    #[must_use]
    pub fn from(self, start: usize) -> Self {
        match self {
            Self::At(at) => at.checked_sub(start).map_or(Self::Unsure, Self::At),
            other => other,
        }
    }
}

#[derive(Debug)]
enum Source<'a> {
    File(&'a File),
    Bytes(&'a [u8]),
}

/// Finds instruction boundaries in a file by decoding from the starts of its functions.
#[derive(Debug)]
pub struct CodeAnalysis<'a> {
    source: Source<'a>,
    functions: OnceCell<Option<Functions<'a>>>,
    address_taken: OnceCell<Option<OffsetSet>>,
    /// The function being decoded, up to `at`. Most queries are for the same function, in ascending order.
    function: Range<usize>,
    at: usize,
    /// The end of the last instruction before `at` that does not fall through.
    block_start: Option<usize>,
    reached: Reachability,
    /// The last lookup: a range of offsets, and the function that contains them, if any.
    last: (Range<usize>, Option<Range<usize>>),
}

impl<'a> CodeAnalysis<'a> {
    /// An analysis of `file`, which is read at the first query.
    pub fn of(file: &'a File) -> Self {
        Self::new(Source::File(file))
    }

    /// An analysis of a file that is already in memory.
    pub fn in_bytes(bytes: &'a [u8]) -> Self {
        Self::new(Source::Bytes(bytes))
    }

    fn new(source: Source<'a>) -> Self {
        let (functions, named) = (OnceCell::new(), OnceCell::new());
        let reached = Reachability::new();
        Self {
            source,
            functions,
            address_taken: named,
            function: 0..0,
            at: 0,
            block_start: None,
            reached,
            last: (0..0, None),
        }
    }

    /// The whole file.
    pub fn bytes(&self) -> &'a [u8] {
        match self.source {
            Source::File(file) => file.bytes(),
            Source::Bytes(bytes) => bytes,
        }
    }

    /// The file offsets of the function that contains the last instruction found.
    pub fn function(&self) -> Range<usize> {
        self.function.clone()
    }

    /// Looks for an instruction whose opcode is at this file offset.
    pub fn with_opcode(&mut self, opcode: usize) -> Found {
        self.find_instruction(opcode, true)
    }

    /// Like [`Self::with_opcode`], but only inside known functions. Skips the slow resynchronisation.
    pub fn with_opcode_in_function(&mut self, opcode: usize) -> Found {
        self.find_instruction(opcode, false)
    }

    /// The virtual address of the code at a file offset.
    pub(crate) fn address_of(&self, offset: usize) -> Option<usize> {
        let code = self.functions.get()?.as_ref()?.code_with(offset)?;
        Some(offset - code.offset + code.address)
    }

    /// The file offset that is loaded at a virtual address.
    pub(crate) fn offset_of(&self, address: usize) -> Option<usize> {
        let segment = self.functions.get()?.as_ref()?.segment_at(address)?;
        Some(address - segment.address + segment.offset)
    }

    /// Like [`Self::offset_of`], but only for executable segments.
    pub(crate) fn code_at(&self, address: usize) -> Option<usize> {
        let segment = self.functions.get()?.as_ref()?.segment_at(address)?;
        (segment.flags & EXECUTABLE != 0).then(|| address - segment.address + segment.offset)
    }

    /// Whether some word in the file is the address of code at one of `offsets`. Also `true` if that is unknown.
    pub(crate) fn is_address_taken(&self, offsets: Range<usize>) -> bool {
        let Some(functions) = self.functions.get().and_then(Option::as_ref) else { return true };
        self.address_taken.get_or_init(|| address_taken::all(functions)).as_ref().is_none_or(|named| named.any(offsets))
    }

    fn find_instruction(&mut self, opcode: usize, anywhere: bool) -> Found {
        let bytes = self.bytes();
        let Some(functions) = self.functions.get_or_init(|| Functions::of(bytes)) else {
            return Found::Unsure;
        };
        if functions.code_with(opcode).is_none() {
            return Found::Nothing;
        }
        if !self.last.0.contains(&opcode) {
            let (function, end) = functions.around(opcode);
            self.last = (opcode..end, function);
        }
        let Some(function) = self.last.1.clone() else {
            self.function = opcode..opcode;
            if !anywhere {
                return Found::Unsure;
            }
            return match symbols::code_with(bytes, opcode) {
                Some(code) => resync::find(bytes, &code, opcode),
                None if symbols::has_sections(bytes) => Found::Nothing,
                None => Found::Unsure,
            };
        };
        if self.function != function || self.at > opcode {
            (self.at, self.block_start) = (function.start, None);
            self.function = function;
        }
        loop {
            let Some(length) = length(&bytes[self.at..]) else { return Found::Unsure };
            if self.at + length > opcode {
                break;
            }
            self.block_start = reachable::terminator_end(bytes, self.at).or(self.block_start);
            self.at += length;
        }
        if Instruction::at(&bytes[self.at..]).is_none_or(|found| self.at + found.opcode_at != opcode) {
            return Found::Nothing;
        }
        let is_code = self.reached.is_code(bytes, &self.function, self.block_start, self.at);
        if is_code { Found::At(self.at) } else { Found::Unsure }
    }
}

/// Calls `each` with the file offset of each function in `.eh_frame_hdr`, which also has those without a symbol.
pub fn each_function_start(file: &[u8], mut each: impl FnMut(usize)) {
    let Some(functions) = Functions::of(file) else { return };
    let mut address = 0;
    while let Some(next) = functions.next_unwind_function(address).filter(|&next| next > address) {
        address = next;
        if let Some(segment) = functions.segment_at(address) {
            each((address - segment.address).wrapping_add(segment.offset));
        }
    }
}

/// The functions of a file.
#[derive(Debug)]
struct Functions<'a> {
    file: &'a [u8],
    /// The first `PT_LOAD` segments and their number, parsed once because there may be a hundred thousand queries.
    loaded: ([Option<Segment>; LOADED_MAX], usize),
    /// The program headers after those.
    rest: Elf,
    /// The `.eh_frame_hdr` segment and its number of entries.
    table: Option<(Segment, usize)>,
}

fn word(bytes: &[u8], at: usize) -> Option<i32> {
    Some(i32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

impl<'a> Functions<'a> {
    /// Parses `file`; `None` unless it is a linked program or library.
    fn of(file: &'a [u8]) -> Option<Self> {
        let elf = Elf::read(file)?;
        let known = |table: Segment| {
            let head = file.get(table.offset..)?;
            let count = word(head, 8)? as usize;
            let whole = head.starts_with(&HEAD) && count.checked_mul(ENTRY_BYTES)?.checked_add(12)? <= head.len();
            whole.then_some((table, count))
        };
        let table = elf.segments(file).find(|segment| segment.kind == PT_GNU_EH_FRAME).and_then(known);
        let mut loaded = ([None; LOADED_MAX], 0);
        let mut rest = Elf { count: 0, ..elf };
        for (index, segment) in elf.segments(file).enumerate().filter(|(_, segment)| segment.kind == LOAD) {
            if old_rules::forbid(loaded.1 + 1, LOADED_MAX) {
                return None;
            }
            if loaded.1 == LOADED_MAX {
                rest = Elf { headers: elf.headers + index * HEADER_BYTES, count: elf.count - index, ..elf };
                break;
            }
            loaded.0[loaded.1] = Some(segment);
            loaded.1 += 1;
        }
        Some(Self { file, loaded, rest, table })
    }

    /// The executable segment that contains the file offset.
    fn code_with(&self, offset: usize) -> Option<Segment> {
        self.code().find(|code| offset >= code.offset && offset - code.offset < code.in_file)
    }

    fn code(&self) -> impl Iterator<Item = Segment> {
        let is_code = |s: &Segment| s.flags & EXECUTABLE != 0 && s.offset.checked_add(s.in_file).is_some();
        self.loaded().filter(is_code)
    }

    /// The segment that loads file content at `address`.
    fn segment_at(&self, address: usize) -> Option<Segment> {
        self.loaded().find(|segment| address >= segment.address && address - segment.address < segment.in_file)
    }

    fn loaded(&self) -> impl Iterator<Item = Segment> {
        let (parts, count) = &self.loaded;
        let rest = self.rest.segments(self.file).filter(|segment| segment.kind == LOAD);
        parts[..*count].iter().copied().flatten().chain(rest)
    }

    /// The file offsets of the function that contains `offset`, and the offset up to which that answer holds.
    fn around(&self, offset: usize) -> (Option<Range<usize>>, usize) {
        let unknown = (None, offset + 1);
        let Some(code) = self.code_with(offset) else { return unknown };
        let Some(address) = (offset - code.offset).checked_add(code.address) else { return unknown };
        let to_offset = |address: usize| address.checked_sub(code.address)?.checked_add(code.offset);
        let (function, end) = if let Some(function) = self.unwind_function(address) {
            (Some(function.clone()), function.end)
        } else {
            let (function, next) = symbols::around(self.file, address);
            let next = self.next_unwind_function(address).map_or(next, |start| next.min(start));
            (function.clone(), function.map_or(next, |function| next.min(function.end)))
        };
        let end = to_offset(end).unwrap_or(usize::MAX).clamp(offset + 1, code.offset + code.in_file);
        let function = function.and_then(|function| Some(to_offset(function.start)?..to_offset(function.end)?));
        (function.filter(|function| function.contains(&offset) && function.end <= self.file.len()), end)
    }

    /// The start of the first function after `address`, according to `.eh_frame_hdr`.
    fn next_unwind_function(&self, address: usize) -> Option<usize> {
        let (table, count) = self.table?;
        let index = self.entries_up_to(&table, count, address)?;
        let start = word(self.file, table.offset + 12 + index * ENTRY_BYTES).filter(|_| index < count)?;
        table.address.checked_add_signed(start as isize)
    }

    /// The number of `.eh_frame_hdr` entries that start at or before `address`.
    fn entries_up_to(&self, table: &Segment, count: usize, address: usize) -> Option<usize> {
        let wanted = i32::try_from(address as isize - table.address as isize).ok()?;
        let entry = |index: usize| word(self.file, table.offset + 12 + index * ENTRY_BYTES);
        let (mut low, mut high) = (0, count);
        while low < high {
            let middle = low.midpoint(high);
            if entry(middle)? <= wanted { low = middle + 1 } else { high = middle }
        }
        Some(low)
    }

    /// The address range of the function that contains `address`, according to `.eh_frame_hdr`.
    fn unwind_function(&self, address: usize) -> Option<Range<usize>> {
        let (table, count) = self.table?;
        let index = self.entries_up_to(&table, count, address)?.checked_sub(1)?;
        let entry = |index: usize| word(self.file, table.offset + 12 + index * ENTRY_BYTES);
        let start = table.address.checked_add_signed(entry(index)? as isize)?;
        let record = word(self.file, table.offset + 16 + index * ENTRY_BYTES)?;
        let length = self.length(&table, start, record)?;
        Some(start..start.checked_add(length)?).filter(|function| function.contains(&address))
    }

    /// The length of the function at `start`, whose FDE lies at `distance` from the table.
    fn length(&self, table: &Segment, start: usize, distance: i32) -> Option<usize> {
        const BEGIN: usize = 8;
        let address = table.address.checked_add_signed(distance as isize)?;
        let segment = self.segment_at(address)?;
        let record = self.file.get((address - segment.address).checked_add(segment.offset)?..)?;
        // Only FDEs with 4-byte PC-relative addresses are understood.
        let begin = address.checked_add(BEGIN)?.checked_add_signed(word(record, BEGIN)? as isize)?;
        (begin == start).then_some(word(record, BEGIN + 4)? as u32 as usize)
    }
}
