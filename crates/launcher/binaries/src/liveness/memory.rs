//! Reads the memory of a replayed process, showing its code as it was before the runtime patched it.
//!
//! Reads are cached in blocks, because the walk reads a few bytes at a time and each access to another process is a
//! system call.

use iced_x86::{Decoder, DecoderOptions, Instruction};
use object::{Object, ObjectSection, ObjectSegment};
use relive_debuginfo::names::ElfBytes;
use relive_debuginfo::stacks::RawModule;
use relive_processes::maps::{self, Mapping};
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;

const BLOCK_BYTES: u64 = 256;
/// The maximum length of an x86 instruction.
pub(super) const INSTRUCTION_BYTES_MAX: usize = 15;

/// A patched range of code and its original bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Patch {
    address: u64,
    length: usize,
    before: [u8; 8],
}

impl Patch {
    /// Decodes a patch from the three words of a query. Returns `None` for an unused entry.
    pub(super) fn new([address, length, before]: [u64; 3]) -> Option<Self> {
        (length > 0).then(|| Self { address, length: length.min(8) as usize, before: before.to_le_bytes() })
    }
}

/// An executable or library that the process has mapped.
#[derive(Debug)]
pub(super) struct Module {
    /// The address range of its code mappings.
    pub(super) code: Range<u64>,
    /// The address and contents of each data section that may hold jump tables.
    pub(super) tables: Vec<(u64, Vec<u8>)>,
}

/// A cached view of a process's memory.
#[derive(Debug)]
pub(super) struct Memory {
    pid: u32,
    file: Option<File>,
    patches: Vec<Patch>,
    blocks: RefCell<BTreeMap<u64, Vec<u8>>>,
    module: OnceCell<Option<Module>>,
}

impl Memory {
    pub(super) fn open(pid: u32, patches: Vec<Patch>) -> Option<Self> {
        let file = File::open(format!("/proc/{pid}/mem")).ok()?;
        Some(Self { pid, file: Some(file), patches, blocks: RefCell::default(), module: OnceCell::new() })
    }

    /// Creates a view that holds only `bytes`, at `address`.
    #[cfg(test)]
    pub(super) fn of(address: u64, bytes: &[u8]) -> Self {
        let mut blocks = BTreeMap::<u64, Vec<u8>>::new();
        assert!(address.is_multiple_of(BLOCK_BYTES));
        for (index, block) in bytes.chunks(BLOCK_BYTES as usize).enumerate() {
            blocks.insert(address + index as u64 * BLOCK_BYTES, block.to_vec());
        }
        Self { pid: 0, file: None, patches: Vec::new(), blocks: RefCell::new(blocks), module: OnceCell::new() }
    }

    /// Reads `length` bytes at `address`, or fewer if the mapping ends first.
    pub(super) fn read(&self, address: u64, length: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(length);
        while bytes.len() < length {
            let Some(at) = address.checked_add(bytes.len() as u64) else { break };
            let start = at & !(BLOCK_BYTES - 1);
            let mut blocks = self.blocks.borrow_mut();
            let block = blocks.entry(start).or_insert_with(|| self.fetch(start));
            let Some(rest) = block.get((at - start) as usize..).filter(|rest| !rest.is_empty()) else { break };
            bytes.extend_from_slice(&rest[..rest.len().min(length - bytes.len())]);
        }
        self.undo(address, &mut bytes);
        bytes
    }

    /// Reads a large range, such as all code of a file, bypassing the cache.
    pub(super) fn read_all(&self, range: &Range<u64>) -> Vec<u8> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        let got = self.file.as_ref().and_then(|file| file.read_at(&mut bytes, range.start).ok()).unwrap_or(0);
        bytes.truncate(got);
        self.undo(range.start, &mut bytes);
        bytes
    }

    /// Decodes the instruction at `pc`. The result is invalid if there is none.
    pub(super) fn instruction(&self, pc: u64) -> Instruction {
        Decoder::with_ip(64, &self.read(pc, INSTRUCTION_BYTES_MAX), pc, DecoderOptions::NONE).decode()
    }

    /// Reads the 64-bit word at `address`.
    pub(super) fn word(&self, address: u64) -> Option<u64> {
        self.read(address, 8).first_chunk().map(|bytes| u64::from_le_bytes(*bytes))
    }

    /// Returns the executable file mappings of the process.
    pub(super) fn code(&self) -> Vec<RawModule> {
        maps::code_of(self.pid)
    }

    /// Returns the module whose code contains `pc`. The first result is cached, because a query concerns only one
    /// module.
    pub(super) fn module(&self, pc: u64) -> Option<&Module> {
        self.module.get_or_init(|| self.find_module(pc)).as_ref()
    }

    fn find_module(&self, pc: u64) -> Option<Module> {
        const NAMES: [&str; 4] = [".rodata", ".data.rel.ro", ".data", ".init_array"];
        let maps = maps::of(self.pid).unwrap_or_default();
        let Mapping { range: code, offset, path, .. } = maps.iter().find(|it| it.range.contains(&pc))?;
        let file = std::fs::read(path).ok()?;
        let file = ElfBytes::parse(&file).ok()?;
        let in_file = pc - code.start + offset;
        let segment = file.segments().find(|segment| {
            let (start, size) = segment.file_range();
            (start..start + size).contains(&in_file)
        })?;
        let base = pc.wrapping_sub(segment.address() + in_file - segment.file_range().0);
        let wanted = file
            .sections()
            .filter(|section| section.name().is_ok_and(|name| NAMES.iter().any(|&wanted| name.starts_with(wanted))));
        let read = wanted.filter_map(|section| {
            let start = base.wrapping_add(section.address());
            let mut bytes = vec![0; usize::try_from(section.size()).ok()?];
            let got = self.file.as_ref()?.read_at(&mut bytes, start).ok()?;
            bytes.truncate(got);
            Some((start, bytes))
        });
        let tables = read.collect();
        // `mprotect` splits the code into several mappings.
        let code_ranges = || maps.iter().filter(|it| it.path == *path && it.is_executable()).map(|it| &it.range);
        let code = code_ranges().map(|it| it.start).min()?..code_ranges().map(|it| it.end).max()?;
        Some(Module { code, tables })
    }

    fn fetch(&self, start: u64) -> Vec<u8> {
        let mut block = vec![0; BLOCK_BYTES as usize];
        let got = self.file.as_ref().and_then(|file| file.read_at(&mut block, start).ok()).unwrap_or(0);
        block.truncate(got);
        block
    }

    fn undo(&self, address: u64, bytes: &mut [u8]) {
        for patch in &self.patches {
            for (index, &before) in patch.before[..patch.length].iter().enumerate() {
                let at = (patch.address + index as u64).wrapping_sub(address);
                if let Some(byte) = usize::try_from(at).ok().and_then(|at| bytes.get_mut(at)) {
                    *byte = before;
                }
            }
        }
    }
}
