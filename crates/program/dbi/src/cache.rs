//! The code cache: stores translated blocks and the links between them. A block's copy in the cache is called a
//! fragment, as in `DynamoRIO`.
//!
//! Code is appended to the caller's memory and is never overwritten while another thread could be running it. A flushed
//! block stays in place and becomes unreachable: no jump leads to it, not even its own, and neither does the lookup
//! table. A thread that is inside the block runs it to its end. Space is reclaimed only by emptying the whole cache.

mod adding;
mod find;
mod link;
mod native;
mod pages;
mod protection;
mod saved;
mod space;
#[cfg(test)]
mod tests;
mod variants;
mod versions;
mod views;

pub(crate) use adding::Sources;
pub(crate) use find::hash;
pub(crate) use protection::page_of;
pub(crate) use space::Room;

use crate::arena::{Arena, Array};
use crate::decode::Block;
use crate::error::Error;
use crate::host::Host;
use crate::layout::Layout;
use crate::lookup::{TABLE_BYTES, Table};
use crate::register::GprSet;
use crate::schedule::{Role, has_suspend_word};
use crate::state::Mark;
use crate::stubs::{EXIT_STUB_BYTES, PerTable, Stubs};
use crate::tool::Tool;
use crate::translate::{BLOCK_BYTES, BlockExit, Buffers, Prologue};
use core::ops::Range;
use core::ptr::NonNull;
use find::{BLOCKS_MAX, Index, Recent};
use iced_x86::{Decoder, DecoderOptions, InstructionInfoFactory};
use pages::{Lists, Readable};
use protection::Heats;
use relive_sys::linux::constants::{MADV_HUGEPAGE, PAGE};
use relive_sys::linux::syscall::number::MADVISE;
use relive_sys::linux::syscall::syscall6;
use space::Space;
use variants::Wanted;

/// Sentinel index: no block, or no exit.
const NONE: u32 = u32::MAX;
/// Keeps the whole cache, and the caller's data, within reach of 32-bit displacements.
const CODE_BYTES_MAX: usize = 1 << 30;
const CODE_BYTES_MIN: usize = 4 * BLOCK_BYTES;
/// Lower bound on the size of a block: a jump and its exit stub, aligned.
const BLOCK_BYTES_MIN: usize = 32;

/// The memory for an engine. The caller maps it and never unmaps it.
#[derive(Clone, Copy, Debug)]
pub struct Memory {
    /// Readable, writable and executable memory, aligned to 16 bytes.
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
    // There are two tables, and as much again for their alignment. A mark covers at least two bytes of code.
    3 * TABLE_BYTES
        + blocks * size_of::<Fragment>()
        + 2 * Index::bytes(blocks)
        + Layout::BYTES
        + Recent::BYTES
        + 2 * Lists::BYTES
        + Readable::BYTES
        + Heats::BYTES
        + size_of::<Buffers>()
        + size_of::<Block>()
        + code_bytes / SOURCE_SHARE
        + code_bytes / EXIT_STUB_BYTES * size_of::<Exit>()
        + code_bytes / 2 * size_of::<Mark>()
        + 4096
}

/// A translated block in the cache.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about one block")]
pub(crate) struct Fragment {
    /// The block's address range in the program.
    start: u64,
    end: u64,
    /// Offset of the block's code from the start of the cache.
    code: u32,
    length: u16,
    prologue: Prologue,
    /// Offset in the block at which branches enter that need no prologue.
    body: u16,
    /// The registers that this variant expects to be spilled. `spilled_entry` is the offset at which branches enter
    /// that have already spilled them.
    spilled: GprSet,
    spilled_entry: u16,
    first_exit: u32,
    first_mark: u32,
    mark_count: u16,
    /// Head of the list of exits that are linked to this block.
    first_linked: u32,
    /// Index of the block's program bytes in `sources`, or `NONE` if the block cannot be reused after a flush.
    source: u32,
    /// The next older flushed block with the same start address.
    older: u32,
    /// The next block in the list of its page, if it `is_listed`.
    next_in_page: u32,
    is_listed: bool,
    /// Whether its pad is in a lookup table.
    is_in_table: bool,
    flushed: bool,
    /// Whether the block compares its program bytes before it runs.
    checked: bool,
    role: Role,
    /// The block is one instruction. No branch leads to it, and its exits are never linked.
    is_step: bool,
    /// The tool's view at the time of translation.
    view: u8,
    /// The block is unreachable only because its view is not the current one.
    is_of_other_view: bool,
}

impl Fragment {
    /// A block for `range` whose code, at the offset `code`, is still to be written.
    fn new(range: Range<u64>, code: usize) -> Self {
        Self {
            start: range.start,
            end: range.end,
            code: code as u32,
            length: 0,
            prologue: Prologue::None,
            body: 0,
            spilled: GprSet::NONE,
            spilled_entry: 0,
            first_exit: 0,
            first_mark: 0,
            mark_count: 0,
            first_linked: NONE,
            source: NONE,
            older: NONE,
            next_in_page: NONE,
            is_listed: false,
            is_in_table: false,
            flushed: false,
            checked: false,
            role: Role::Uncounted,
            is_step: false,
            view: 0,
            is_of_other_view: false,
        }
    }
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
    /// How often the exit was taken while no variant served it.
    taken: u8,
}

/// Where a thread enters a block from the dispatcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryPoint {
    pub(crate) body: u64,
    /// Whether ticks count in the block.
    pub(crate) is_counted: bool,
}

pub(crate) struct Cache {
    space: Space,
    /// The addresses of the data memory.
    data: Range<usize>,
    /// The number of marks that belong to the shared stubs.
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
    lists: Lists,
    /// The blocks from a saved cache whose code is not mapped yet.
    unmapped: Lists,
    /// The number of blocks that have come from a saved cache.
    loaded: usize,
    readable: Readable,
    heats: Heats,
    /// How many times protected pages have been made writable again.
    pub(crate) openings: u64,
    tables: PerTable<Table>,
    /// Whether the scheduler has a suspend word. Otherwise the table of guarded pads is never touched.
    has_guards: bool,
    pub(crate) stubs: Stubs,
    is_prepared: bool,
    factory: InstructionInfoFactory,
    /// One element. It lies in the arena because a new cache is moved through small stacks.
    buffers: Array<Buffers>,
    /// The block that is being translated. It lies in the arena too, and only [`Self::translate`] uses it.
    decoded: NonNull<Block>,
    is_translating: bool,
    /// The tool's current view (see `Engine::set_view`).
    view: u8,
    /// How many times the cache has been emptied.
    pub(crate) emptied: u64,
}

// SAFETY: the cache owns the memory that `space` points to, on whichever thread it is.
unsafe impl Send for Cache {}

impl Cache {
    /// # Safety
    /// `memory` meets the requirements on its fields and is never used for anything else.
    pub(crate) unsafe fn new(memory: Memory, host: &impl Host, tool: &impl Tool) -> Result<Self, Error> {
        let capacity = memory.code_bytes;
        if !(CODE_BYTES_MIN..=CODE_BYTES_MAX).contains(&capacity) || memory.data_bytes < data_bytes(capacity) {
            return Err(Error::Memory);
        }
        // SAFETY: guaranteed by the caller.
        unsafe { Self::allocate(memory, has_suspend_word(host), tool) }.ok_or(Error::Memory)
    }

    /// Must precede the first translation. It takes a millisecond, which a process that runs untranslated is spared.
    #[inline]
    pub(crate) fn prepare(&mut self, host: &impl Host) {
        if !core::mem::replace(&mut self.is_prepared, true) {
            host.before_first_translation();
            self.factory = preallocated_factory();
            self.clear_tables();
        }
    }

    /// # Safety
    /// As for [`Self::new`].
    unsafe fn allocate(memory: Memory, has_guards: bool, tool: &impl Tool) -> Option<Self> {
        let capacity = memory.code_bytes;
        // SAFETY: guaranteed by the caller.
        let (arena, mut space) =
            unsafe { (&mut Arena::new(memory.data, memory.data_bytes), Space::new(memory.code, capacity)) };
        let tables = PerTable { plain: Table::new(arena)?, guarded: Table::new(arena)? };
        let mut buffers = arena.array(1)?;
        buffers.fill_up(Buffers::new());
        let mut decoded = arena.array(1)?;
        decoded.fill_up(Block::new());
        let (recent, lists, readable) = (Recent::new(arena)?, Lists::new(arena)?, Readable::new(arena)?);
        let mut marks = arena.array(capacity / 2)?;
        let resumed = if has_guards { &tables.guarded } else { &tables.plain };
        // SAFETY: there is no other room yet.
        let room = unsafe { space.room(0) }.ok()?;
        let stubs = Stubs::write(room.code, &mut marks, resumed.address(), tool)?;
        space.start_blocks_at(stubs.routines.end());
        let blocks = (capacity / BLOCK_BYTES_MIN).min(BLOCKS_MAX);
        Some(Self {
            space,
            data: memory.data.addr().get()..memory.data.addr().get() + memory.data_bytes,
            routine_marks: marks.len(),
            fragments: arena.array(blocks)?,
            exits: arena.array(capacity / EXIT_STUB_BYTES)?,
            marks,
            index: Index::new(arena, blocks)?,
            recent,
            old: Index::new(arena, blocks)?,
            sources: arena.array(capacity / SOURCE_SHARE)?,
            layout: Layout::new(arena)?,
            lists,
            unmapped: Lists::new(arena)?,
            loaded: 0,
            readable,
            heats: Heats::new(arena)?,
            openings: 0,
            tables,
            has_guards,
            stubs,
            is_prepared: false,
            factory: InstructionInfoFactory::new(),
            buffers,
            decoded: NonNull::from(&mut decoded[0]),
            is_translating: false,
            view: 0,
            emptied: 0,
        })
    }

    fn clear_tables(&mut self) {
        self.tables.plain.clear(self.stubs.miss.plain);
        if self.has_guards {
            self.tables.guarded.clear(self.stubs.miss.guarded);
        }
    }

    /// Called when the program has turned out to be large. A small one would only waste time on clearing huge pages.
    fn use_huge_pages(&self) {
        let start = self.data.start.next_multiple_of(PAGE);
        // SAFETY: the advice changes no contents.
        unsafe { syscall6(MADVISE, start, (self.data.end - start) / PAGE * PAGE, MADV_HUGEPAGE, 0, 0, 0) };
    }

    /// Bytes of code written so far.
    pub(crate) fn used(&self) -> usize {
        self.space.used(self.exits.len())
    }

    /// Number of blocks, including flushed ones.
    pub(crate) fn block_count(&self) -> usize {
        self.fragments.len()
    }

    fn entry_point(&self, number: u32) -> EntryPoint {
        let fragment = &self.fragments[number as usize];
        let body = self.space.address() + u64::from(fragment.code) + u64::from(fragment.body);
        EntryPoint { body, is_counted: fragment.role == Role::Counted }
    }

    /// Discards all blocks.
    ///
    /// # Safety
    /// No thread is in the cache or will return to an address in it.
    pub(crate) unsafe fn empty(&mut self) {
        self.clear_tables();
        self.index.clear();
        self.recent.clear();
        self.old.clear();
        self.sources.truncate(0);
        self.lists.clear();
        self.unmapped.clear();
        self.loaded = 0;
        self.fragments.truncate(0);
        self.exits.truncate(0);
        self.marks.truncate(self.routine_marks);
        self.space.clear();
        // A thread may have been killed during a translation.
        self.is_translating = false;
        self.emptied += 1;
    }
}

/// Returns a factory whose vectors are already large enough for any user-mode instruction, so that translation never
/// allocates. `vzeroupper` has the longest register list. Decoding it also builds the decoder's tables.
fn preallocated_factory() -> InstructionInfoFactory {
    const VZEROUPPER: [u8; 3] = [0xC5, 0xF8, 0x77];
    let mut factory = InstructionInfoFactory::new();
    let registers = factory.info(&Decoder::new(64, &VZEROUPPER, DecoderOptions::NONE).decode()).used_registers().len();
    assert_eq!(registers, 32, "vzeroupper should read and write all 16 vector registers");
    factory
}
