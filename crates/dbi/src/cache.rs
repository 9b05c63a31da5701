//! The code cache: stores translated blocks and the links between them. A block's copy in the cache is called a
//! fragment, as in `DynamoRIO`.
//!
//! Code is appended to the caller's memory and is never overwritten while another thread could be running it. A flushed
//! block stays in place and becomes unreachable: no jump leads to it, not even its own, and neither does the lookup
//! table. A thread that is inside the block runs it to its end. Space is reclaimed only by emptying the whole cache.
//!
//! A link between blocks is changed by one store to the aligned word that holds the jump's displacement, so a running
//! thread sees either the old target or the new one.

mod find;
mod link;
mod native;
#[cfg(test)]
mod tests;
mod variants;
mod versions;
mod views;

use crate::arena::{Arena, Array};
use crate::assembler::Assembler;
use crate::decode::Block;
use crate::error::Error;
use crate::host::Host;
use crate::layout::{CodeKind, Layout};
use crate::lookup::{TABLE_BYTES, Table};
use crate::register::GprSet;
use crate::schedule::RESTORER;
use crate::state::Mark;
use crate::stubs::Stubs;
use crate::tool::Tool;
use crate::translate::{BLOCK_BYTES, BlockExit, Buffers, Parameters, Translated, translate};
use core::ptr::NonNull;
use find::{Index, Pages, Recent};
use iced_x86::{Decoder, DecoderOptions, InstructionInfoFactory};

/// Sentinel index: no block, or no exit.
const NONE: u32 = u32::MAX;
/// Keeps the whole cache, and the caller's data, within reach of 32-bit displacements.
const CODE_BYTES_MAX: usize = 1 << 30;
const CODE_BYTES_MIN: usize = 4 * BLOCK_BYTES;
/// Lower bound on the size of a block: an entry, a jump and its exit stub.
const BLOCK_BYTES_MIN: usize = 32;

/// The memory for an engine. The caller maps it and never unmaps it.
#[derive(Clone, Copy, Debug)]
pub struct Memory {
    /// Readable, writable and executable memory.
    pub code: NonNull<u8>,
    /// Size of `code`: 256 KiB to 1 GiB.
    pub code_bytes: usize,
    /// Readable, writable, zeroed memory. It need not be committed: unused parts are never touched.
    pub data: NonNull<u8>,
    /// Size of `data`: at least [`data_bytes`] of `code_bytes`.
    pub data_bytes: usize,
}

/// The saved program bytes get the code size divided by this. Entries and exit stubs make a block larger than its
/// source.
const SOURCE_SHARE: usize = 2;

/// Returns the size of the data memory that a cache with `code_bytes` of code needs.
pub const fn data_bytes(code_bytes: usize) -> usize {
    let blocks = code_bytes / BLOCK_BYTES_MIN;
    // An exit stub takes 20 bytes of code, and a mark covers at least two.
    TABLE_BYTES
        + blocks * size_of::<Fragment>()
        + 2 * Index::bytes(blocks)
        + Layout::BYTES
        + Recent::BYTES
        + size_of::<Buffers>()
        + code_bytes / SOURCE_SHARE
        + code_bytes / 20 * size_of::<Exit>()
        + code_bytes / 2 * size_of::<Mark>()
        + 4096
}

/// A translated block in the cache.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fragment {
    /// The block's address range in the program.
    start: u64,
    end: u64,
    /// Offset of the block's code from the start of the cache.
    code: u32,
    length: u32,
    /// Offsets in the block at which direct branches enter, after the prologue for indirect branches: those that tick,
    /// and the others.
    tick: u32,
    body: u32,
    /// The registers that this variant expects to be spilled. `spilled_entry` is the offset at which branches enter
    /// that have already spilled them.
    spilled: GprSet,
    spilled_entry: u32,
    first_exit: u32,
    exit_count: u32,
    first_mark: u32,
    mark_count: u32,
    /// Head of the list of exits that are linked to this block.
    first_linked: u32,
    /// Index of the block's program bytes in `sources`, or `NONE` if the block cannot be reused after a flush.
    source: u32,
    /// The next older flushed block with the same start address.
    older: u32,
    flushed: bool,
    /// Whether the block compares its program bytes before it runs.
    checked: bool,
    role: Role,
    /// The tool's view at the time of translation.
    view: u8,
    /// The block is unreachable only because its view is not the current one.
    suspended: bool,
}

/// What a block is to the scheduler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Uncounted,
    Counted,
    /// One counted instruction. No branch leads to it, and its exits are never linked.
    Step,
}

/// An exit of a block, with its link state.
#[derive(Clone, Copy, Debug)]
struct Exit {
    out: BlockExit,
    /// The block that the exit belongs to.
    fragment: u32,
    /// The block that the exit is linked to, or `NONE`.
    to: u32,
    /// The next exit that is linked to the same block.
    next: u32,
    /// How often the exit was taken while no variant matched its spilled registers.
    taken: u8,
}

/// The addresses at which a thread can enter a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryPoints {
    fragment: u32,
    /// Entry for indirect branches.
    pub(crate) entry: u64,
    /// Entry for a thread whose registers all hold the program's values.
    pub(crate) body: u64,
    /// Whether the scheduler counts the block.
    pub(crate) is_counted: bool,
}

pub(crate) struct Cache {
    code: NonNull<u8>,
    capacity: usize,
    used: usize,
    /// Offset of the end of the shared stubs and tool routines.
    routines: usize,
    routine_marks: usize,
    fragments: Array<Fragment>,
    exits: Array<Exit>,
    marks: Array<Mark>,
    index: Index,
    recent: Recent,
    /// The newest reusable flushed block for each start address.
    old: Index,
    /// Copies of the program bytes from which reusable blocks were translated.
    sources: Array<u8>,
    /// The program's mappings, which decide whether code can change.
    pub(crate) layout: Layout,
    pages: Pages,
    pub(crate) table: Table,
    pub(crate) stubs: Stubs,
    factory: InstructionInfoFactory,
    /// One element. It lies in the arena because a new cache is moved through small stacks.
    buffers: Array<Buffers>,
    /// The tool's current view (see `Engine::set_view`).
    view: u8,
    /// How many times the cache has been emptied.
    pub(crate) emptied: u64,
}

// SAFETY: the cache owns the memory that `code` points to, on whichever thread it is.
unsafe impl Send for Cache {}

impl Cache {
    /// # Safety
    /// `memory` meets the requirements on its fields and is never used for anything else.
    pub(crate) unsafe fn new(memory: Memory, tool: &impl Tool) -> Result<Self, Error> {
        let capacity = memory.code_bytes;
        if !(CODE_BYTES_MIN..=CODE_BYTES_MAX).contains(&capacity) || memory.data_bytes < data_bytes(capacity) {
            return Err(Error::Memory);
        }
        // SAFETY: guaranteed by the caller.
        let mut arena = unsafe { Arena::new(memory.data, memory.data_bytes) };
        let blocks = capacity / BLOCK_BYTES_MIN;
        let parts =
            (Table::new(&mut arena), arena.array(blocks), arena.array(capacity / 20), arena.array(capacity / 2));
        let (Some(table), Some(fragments), Some(exits), Some(marks)) = parts else { return Err(Error::Memory) };
        let indices = (Index::new(&mut arena, blocks), Index::new(&mut arena, blocks));
        let (Some(index), Some(old), Some(layout)) = (indices.0, indices.1, Layout::new(&mut arena)) else {
            return Err(Error::Memory);
        };
        let recent = Recent::new(&mut arena).ok_or(Error::Memory)?;
        let sources = arena.array(capacity / SOURCE_SHARE).ok_or(Error::Memory)?;
        let mut buffers = arena.array(1).ok_or(Error::Memory)?;
        buffers.fill_up(Buffers::new());
        let mut cache = Self {
            code: memory.code,
            capacity,
            used: 0,
            routines: 0,
            routine_marks: 0,
            fragments,
            exits,
            marks,
            index,
            recent,
            old,
            sources,
            layout,
            pages: Pages::NONE,
            table,
            stubs: Stubs::NONE,
            factory: preallocated_factory(),
            buffers,
            view: 0,
            emptied: 0,
        };
        let table = cache.table.addresses();
        // SAFETY: no thread runs in the cache yet.
        let code = unsafe { writable(cache.code, 0, capacity) };
        cache.stubs = Stubs::write(code, &mut cache.marks, table, tool).ok_or(Error::Memory)?;
        cache.routines = (cache.stubs.routines.end() - cache.address()) as usize;
        cache.routine_marks = cache.marks.len();
        cache.used = cache.routines;
        cache.table.clear(cache.stubs.stale);
        Ok(cache)
    }

    /// The start address of the cache.
    pub(crate) fn address(&self) -> u64 {
        self.code.as_ptr().addr() as u64
    }

    /// Bytes of code written so far.
    pub(crate) fn used(&self) -> usize {
        self.used
    }

    /// Number of blocks, including flushed ones.
    pub(crate) fn block_count(&self) -> usize {
        self.fragments.len()
    }

    fn entry_points(&self, fragment: u32) -> EntryPoints {
        let found = &self.fragments[fragment as usize];
        let entry = self.address() + u64::from(found.code);
        EntryPoints { fragment, entry, body: entry + u64::from(found.body), is_counted: found.role != Role::Uncounted }
    }

    /// Returns the variant of the block at `start` that expects the registers in `spilled` to be spilled, and
    /// translates it if necessary. `whole_process` says whether system calls are intercepted.
    pub(crate) fn block(
        &mut self,
        host: &impl Host,
        tool: &impl Tool,
        whole_process: bool,
        start: u64,
        spilled: GprSet,
    ) -> Result<EntryPoints, Error> {
        match self.variant(start, spilled) {
            Some(fragment) => Ok(self.entry_points(fragment)),
            None => self.translate(host, tool, whole_process, start, Some(spilled)),
        }
    }

    /// Returns a block of only the counted instruction at `start`, and translates it if necessary.
    pub(crate) fn step(&mut self, host: &impl Host, tool: &impl Tool, start: u64) -> Result<EntryPoints, Error> {
        let is_step = |&number: &u32| self.fragments[number as usize].role == Role::Step;
        let found = self.index.all(start, &self.fragments).find(is_step);
        match found {
            Some(fragment) => Ok(self.entry_points(fragment)),
            None => self.translate(host, tool, true, start, None),
        }
    }

    /// Translates the variant of the block at `start` for the registers in `spilled`, or a single step for `None`.
    fn translate(
        &mut self,
        host: &impl Host,
        tool: &impl Tool,
        whole_process: bool,
        start: u64,
        spilled: Option<GprSet>,
    ) -> Result<EntryPoints, Error> {
        if self.layout.code_kind(start).is_none() {
            return Err(Error::NotExecutable { ip: start });
        }
        let mut block = Block::read(host, start)?;
        let is_left_out = host.kernel().is_none() && block.starts_with(&RESTORER);
        let counted_by = host.scheduler().filter(|scheduler| scheduler.counts(start) && !is_left_out);
        let role = match (spilled, counted_by) {
            (None, _) => Role::Step,
            (_, Some(_)) => Role::Counted,
            (_, None) => Role::Uncounted,
        };
        if role == Role::Step {
            block.keep_first();
        }
        let code_kind = self.classify_and_trim(&mut block)?;
        let checked = code_kind == CodeKind::Writable;
        // A self-checking block spills registers of its own choice, so it has no variants.
        let spilled = spilled.filter(|_| !checked).unwrap_or(GprSet::NONE);
        if code_kind != CodeKind::Fixed
            && let Some(fragment) = self.reuse_version(&block, checked, spilled, role)
        {
            return Ok(self.entry_points(fragment));
        }
        let (marks, code) = (self.marks.len(), self.next_code_offset()?);
        let params = Parameters {
            host,
            tool,
            stubs: self.stubs,
            table: self.table.addresses()[0],
            first_exit: self.exits.len() as u32,
            whole_process,
            checked,
            fixed: whole_process && code_kind == CodeKind::Fixed,
            spilled,
            counted_by,
            is_step: role == Role::Step,
        };
        loop {
            // SAFETY: no address from `used` on has been given to a thread since the cache was last empty.
            let assembler = unsafe { writable(self.code, code, self.capacity) };
            let done = translate(&params, &block, assembler, &mut self.marks, &mut self.buffers[0], &mut self.factory);
            let done =
                done.and_then(|translated| self.register(&block, code, marks, &translated, (code_kind, spilled, role)));
            if done.is_err() {
                self.marks.truncate(marks);
            }
            // A tool may insert more code than fits in one block. Retry with a shorter block rather than report a full
            // cache.
            let has_room = self.capacity - code >= BLOCK_BYTES;
            if !(has_room && done == Err(Error::CodeFull) && block.shorten()) {
                return done;
            }
        }
    }

    /// Returns whether the block's code can change, and truncates the block where the answer differs.
    fn classify_and_trim(&mut self, block: &mut Block) -> Result<CodeKind, Error> {
        let nothing = Error::NotExecutable { ip: block.start };
        let (code_kind, until) = self.layout.code_kind(block.start).ok_or(nothing)?;
        let code_kind = if block.end() <= until || block.cut(until) {
            code_kind
        } else {
            // The first instruction spans two mappings.
            self.layout.code_kind(until).map(|_| CodeKind::Writable).ok_or(nothing)?
        };
        if code_kind == CodeKind::Writable {
            block.end_where_code_may_change(&mut self.factory);
        }
        Ok(code_kind)
    }

    /// Returns the offset for the next block. At least `BLOCK_BYTES_MIN` bytes are free there, so the first instruction
    /// always fits.
    fn next_code_offset(&self) -> Result<usize, Error> {
        let code = self.used.next_multiple_of(16);
        if code + BLOCK_BYTES_MIN <= self.capacity { Ok(code) } else { Err(Error::CodeFull) }
    }

    /// Registers a translated block in the cache and links its exits.
    fn register(
        &mut self,
        block: &Block,
        code: usize,
        first_mark: usize,
        done: &Translated,
        (code_kind, spilled, role): (CodeKind, GprSet, Role),
    ) -> Result<EntryPoints, Error> {
        let (fragment, first_exit) = (self.fragments.len() as u32, self.exits.len());
        let source = match code_kind {
            CodeKind::Fixed => NONE,
            CodeKind::Generated | CodeKind::Writable => self.save_source(block).ok_or(Error::DataFull)?,
        };
        for &out in &self.buffers[0].exits[..done.exit_count] {
            let pushed = self.exits.push(Exit { out, fragment, to: NONE, next: NONE, taken: 0 });
            pushed.map_err(|_| {
                self.exits.truncate(first_exit);
                Error::DataFull
            })?;
        }
        let new = Fragment {
            start: block.start,
            end: block.end(),
            code: code as u32,
            length: done.length,
            tick: done.tick,
            body: done.body,
            spilled,
            spilled_entry: done.spilled_entry,
            first_exit: first_exit as u32,
            exit_count: done.exit_count as u32,
            first_mark: first_mark as u32,
            mark_count: done.marks,
            first_linked: NONE,
            source,
            older: NONE,
            flushed: false,
            checked: code_kind == CodeKind::Writable,
            role,
            view: self.view,
            suspended: false,
        };
        if self.fragments.push(new).is_err() {
            self.exits.truncate(first_exit);
            return Err(Error::DataFull);
        }
        self.used = code + done.length as usize;
        self.index.insert(fragment, &self.fragments);
        self.pages.add(&(block.start..block.end()));
        for exit in first_exit..self.exits.len() {
            let out = self.exits[exit].out;
            if let Some(to) = self.variant(out.target, out.handoff.spilled) {
                self.link(exit as u32, to);
            }
        }
        Ok(self.entry_points(fragment))
    }

    /// Discards all blocks.
    ///
    /// # Safety
    /// No thread is in the cache or will return to an address in it.
    pub(crate) unsafe fn empty(&mut self) {
        self.table.clear(self.stubs.stale);
        self.index.clear();
        self.recent.clear();
        self.old.clear();
        self.sources.truncate(0);
        self.pages = Pages::NONE;
        self.fragments.truncate(0);
        self.exits.truncate(0);
        self.marks.truncate(self.routine_marks);
        self.used = self.routines;
        self.emptied += 1;
    }
}

/// Returns a factory whose vectors are already large enough for any user-mode instruction, so that translation never
/// allocates. `vzeroupper` has the longest register list.
fn preallocated_factory() -> InstructionInfoFactory {
    const VZEROUPPER: [u8; 3] = [0xC5, 0xF8, 0x77];
    let mut factory = InstructionInfoFactory::new();
    let registers = factory.info(&Decoder::new(64, &VZEROUPPER, DecoderOptions::NONE).decode()).used_registers().len();
    assert_eq!(registers, 32, "vzeroupper should read and write all 16 vector registers");
    factory
}

/// Returns an assembler for the cache offsets `from..to`.
///
/// # Safety
/// The range lies in the cache's memory, and no thread executes or writes it while the assembler exists.
unsafe fn writable<'a>(code: NonNull<u8>, from: usize, to: usize) -> Assembler<'a> {
    // SAFETY: guaranteed by the caller. The slice is capped at `BLOCK_BYTES`, which no block exceeds.
    unsafe {
        let start = code.add(from);
        let bytes = NonNull::slice_from_raw_parts(start, (to - from).min(BLOCK_BYTES)).as_mut();
        Assembler::new(bytes, start.as_ptr().addr() as u64)
    }
}
