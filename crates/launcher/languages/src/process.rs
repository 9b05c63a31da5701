//! What the readers of runtimes get to see of a halted process.

use crate::{Language, LogicalThread};
use object::read::elf::ElfFile64;
use object::{LittleEndian, Object, ObjectSymbol, ReadCache, SymbolKind};
use relive_debuginfo::frames;
use relive_debuginfo::locate::{Unwinder, unwound};
use relive_debuginfo::names::{DEBUG_ROOT, Frame, Symbols};
use relive_debuginfo::stacks::{RawModule, RawStack, StackSnapshot};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::process::{Child, Command};

/// How much of a stack is unwound.
const STACK_BYTES: u64 = 256 << 10;
/// Memory is searched in pieces of this size.
const PIECE_BYTES: u64 = 1 << 20;
/// A larger mapping is not searched for objects. It is nearly always a reservation or a file.
const HEAP_BYTES_MAX: u64 = 1 << 32;

/// A halted process. [`Runtime::interpreted_line`](crate::Runtime::interpreted_line) needs only its memory.
pub trait Halted {
    /// Fills a prefix of `into` with the memory at `address`, and returns its length.
    fn read(&self, address: u64, into: &mut [u8]) -> usize;

    /// The program's readable mappings without code, by ascending address.
    fn regions(&self) -> Vec<Region> {
        Vec::new()
    }

    /// The file of the program.
    fn program(&self) -> Option<&Path> {
        None
    }

    /// Writes a core file to `path`.
    ///
    /// # Errors
    /// If the file cannot be written.
    fn write_core(&self, _path: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Starts a `tool` that the process has named, and that is as little trusted as the process. It is installed in `home`,
    /// and may write to `scratch`.
    ///
    /// # Errors
    /// If it cannot be confined or started.
    fn start_tool(&self, _tool: &mut Command, _home: &Path, _scratch: &Path) -> io::Result<Child> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// A mapping of data.
#[derive(Clone, Debug)]
pub struct Region {
    /// Its addresses.
    pub range: Range<u64>,
    /// Whether it is writable.
    pub is_writable: bool,
}

impl Region {
    pub(crate) fn is_searched(&self) -> bool {
        self.range.end - self.range.start <= HEAP_BYTES_MAX
    }
}

/// A thread as the kernel knows it.
#[derive(Clone, Debug, Default)]
pub struct NativeThread {
    /// Such as `thread 0.1`.
    pub name: String,
    /// Its id in a core file.
    pub id: u32,
    /// The registers of a [`StackSnapshot`].
    pub registers: [u64; 8],
    /// The thread pointer.
    pub fs_base: u64,
    /// The futex, semaphore or condition variable on which it is blocked, if the caller knows that.
    pub awaited: Option<u64>,
    /// That wait has a time limit.
    pub is_timed: bool,
}

impl NativeThread {
    pub(crate) fn stack_pointer(&self) -> u64 {
        self.registers[1]
    }
}

/// The files that a process has mapped. It reads each of them once.
pub struct Image {
    /// Their names and lines.
    pub symbols: Symbols,
    pub(crate) unwinder: Unwinder,
    pub(crate) modules: Vec<RawModule>,
}

impl Image {
    /// `code` has the mappings of code.
    pub fn new(code: Vec<RawModule>) -> Self {
        let (modules, _) = unwound(&code, std::iter::empty());
        Self { symbols: Symbols::new(&modules, &[DEBUG_ROOT.into()], &[]), unwinder: Unwinder::new(code), modules }
    }

    pub(crate) fn runtime_module(&self) -> Option<(Language, &RawModule)> {
        Language::of_modules(&self.modules)
    }

    /// The frames of `stack`, each with the index of its address.
    pub fn frames(&self, stack: &RawStack) -> Vec<(usize, Frame)> {
        let of_address = |(index, &address): (usize, &u64)| {
            let frames = self.symbols.positions(address.wrapping_sub(u64::from(!stack.exact.contains(&index))));
            frames.into_iter().map(move |frame| (index, frame))
        };
        stack.addresses.iter().enumerate().flat_map(of_address).collect()
    }
}

/// A process at one moment.
#[derive(Clone, Copy)]
pub struct Process<'a> {
    /// Its memory.
    pub halted: &'a dyn Halted,
    /// Its files.
    pub image: &'a Image,
    /// Its threads.
    pub threads: &'a [NativeThread],
}

impl Process<'_> {
    /// Reads `count` bytes, or as many as are mapped.
    pub(crate) fn bytes(&self, address: u64, count: u64) -> Vec<u8> {
        let mut bytes = vec![0; count as usize];
        let read = self.halted.read(address, &mut bytes);
        bytes.truncate(read);
        bytes
    }

    pub(crate) fn words(&self, address: u64, count: u64) -> Vec<u64> {
        self.bytes(address, 8 * count).as_chunks().0.iter().map(|&word| u64::from_le_bytes(word)).collect()
    }

    /// The number of `size` bytes at `offset` from `base`.
    pub(crate) fn number(&self, base: u64, offset: u64, size: usize) -> Option<u64> {
        let mut bytes = [0; 8];
        (self.halted.read(base.checked_add(offset)?, &mut bytes[..size]) == size).then(|| u64::from_le_bytes(bytes))
    }

    pub(crate) fn word(&self, base: u64, offset: u64) -> Option<u64> {
        self.number(base, offset, 8)
    }

    /// Like [`Self::word`], but `None` for a null pointer.
    pub(crate) fn pointer(&self, base: u64, offset: u64) -> Option<u64> {
        self.word(base, offset).filter(|&pointer| pointer != 0)
    }

    /// The addresses at which `regions` have one of `patterns`, none of which is all zeros.
    pub(crate) fn search(&self, regions: &[Region], patterns: &[&[u8]]) -> Vec<u64> {
        let overlap = patterns.iter().map(|pattern| pattern.len() as u64).max().unwrap_or(0);
        let mut found = Vec::new();
        let zeros = vec![0; (PIECE_BYTES + overlap) as usize];
        for Region { range, .. } in regions {
            for start in range.clone().step_by(PIECE_BYTES as usize) {
                let piece = self.bytes(start, (PIECE_BYTES + overlap).min(range.end - start));
                // Allocators map much more than they use.
                if piece == zeros {
                    continue;
                }
                let offsets = patterns.iter().flat_map(|pattern| memchr::memmem::find_iter(&piece, pattern));
                found.extend(offsets.map(|it| it as u64).filter(|&it| it < PIECE_BYTES).map(|it| start + it));
            }
        }
        found
    }

    /// The addresses at which `regions` have one of `words`.
    pub(crate) fn addresses_of(&self, regions: &[Region], words: &[u64]) -> Vec<u64> {
        if words.is_empty() {
            return Vec::new();
        }
        let patterns: Vec<[u8; 8]> = words.iter().map(|word| word.to_le_bytes()).collect();
        self.search(regions, &patterns.iter().map(|it| &it[..]).collect::<Vec<_>>())
    }

    /// The regions that are searched for objects.
    pub(crate) fn heap(&self) -> Vec<Region> {
        self.halted.regions().into_iter().filter(|region| region.is_writable && region.is_searched()).collect()
    }

    /// The stacks of the threads, and those that libc keeps of threads that have ended.
    pub(crate) fn stacks(&self) -> Vec<Range<u64>> {
        const PAGE: u64 = 4096;
        let stack = |Region { range, .. }| {
            if let Some(thread) = self.threads.iter().find(|thread| range.contains(&thread.stack_pointer())) {
                // The kernel may have merged it with the mapping above.
                return Some(if range.contains(&thread.fs_base) { range.start..thread.fs_base } else { range });
            }
            // A stack ends with its thread's control block, whose first and third words point to itself.
            let top = range.end.checked_sub(PAGE)?;
            let words = self.words(top, PAGE / 8);
            let mut blocks = (top..range.end).step_by(8).zip(words.windows(3));
            blocks.any(|(address, block)| block[0] == address && block[2] == address).then_some(range)
        };
        self.heap().into_iter().filter_map(stack).collect()
    }

    /// The regions of `module` that are not writable.
    pub(crate) fn constants_of(&self, module: &RawModule) -> Vec<Region> {
        let mut regions = self.halted.regions();
        regions.retain(|it| (module.start..module.end).contains(&it.range.start));
        // Without a dynamic loader, nothing protects the constants that have been relocated.
        let has_relocated = module.bias != 0;
        regions.retain(|it| !it.is_writable || has_relocated);
        regions
    }

    /// Unwinds the stack that ends at `top`.
    pub(crate) fn unwind(&self, registers: [u64; 8], top: u64) -> RawStack {
        let words = self.words(registers[1], top.saturating_sub(registers[1]).min(STACK_BYTES) / 8);
        self.image.unwinder.stack(&StackSnapshot { registers, words })
    }

    /// The values of `rbp` in the frames that can be unwound, the innermost first.
    pub(crate) fn frame_pointers(&self, registers: [u64; 8]) -> Vec<u64> {
        let snapshot = StackSnapshot { registers, words: self.words(registers[1], STACK_BYTES / 8) };
        let callers = self.image.unwinder.callers(&snapshot).into_iter().filter_map(|it| Some(it.registers[1]?.0));
        [registers[2]].into_iter().chain(callers).filter(|&it| it >= registers[1]).collect()
    }

    pub(crate) fn stack(&self, registers: [u64; 8], top: u64) -> Vec<Frame> {
        self.image.frames(&self.unwind(registers, top)).into_iter().map(|(_, frame)| frame).collect()
    }

    /// `thread` as a logical thread of its own.
    pub(crate) fn native(&self, thread: &NativeThread) -> LogicalThread {
        let stack = self.stack(thread.registers, u64::MAX);
        LogicalThread { name: thread.name.clone(), native: Some(thread.name.clone()), stack, ..Default::default() }
    }

    /// The name of the global at `address`. Otherwise the address, after what `expression` finds in the line of the
    /// innermost frame of the user's code.
    pub(crate) fn name_of(&self, address: u64, stack: &[Frame], expression: fn(&str) -> Option<&str>) -> String {
        if let Some(name) = self.image.symbols.global(address).and_then(|global| global.name) {
            return frames::without_private_members(&name);
        }
        let line = frames::user_frame(stack).and_then(frames::source_line);
        match line.as_deref().and_then(expression) {
            Some(expression) => format!("{expression}@{address:#x}"),
            None => format!("{address:#x}"),
        }
    }
}

/// The addresses of a symbol that the file at `path` exports.
pub(crate) fn exported(path: &Path, kind: SymbolKind, name: &str) -> Option<Range<u64>> {
    let contents = ReadCache::new(File::open(path).ok()?);
    let file = ElfFile64::<LittleEndian, _>::parse(&contents).ok()?;
    // The kind comes first, because reading a name takes system calls.
    let mut symbols = file.dynamic_symbols().filter(|it| it.is_definition() && it.kind() == kind);
    symbols.find(|it| it.name() == Ok(name)).map(|it| it.address()..it.address().saturating_add(it.size()))
}

/// The expression before the call of one of `methods` in `line`: `a.b` in `x = a.b.lock();`.
pub(crate) fn receiver<'a>(line: &'a str, methods: &[&str]) -> Option<&'a str> {
    let (before, _) = methods.iter().find_map(|method| line.split_once(method))?;
    let is_part = |letter: char| letter.is_alphanumeric() || "_.[]".contains(letter);
    before.rsplit(|letter| !is_part(letter)).next().filter(|it| !it.is_empty() && !it.starts_with('.'))
}
