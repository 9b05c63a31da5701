//! Block lookup: by start address in the program, and by address in the cache. The second kind recovers the program's
//! registers for signals and clean calls.

use super::{Cache, Fragment};
use crate::arena::{Arena, Array};
use crate::spill_area::{Area, Context};
use crate::state::{Place, State};
use crate::translate::ExitKind;
use core::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};

/// Multiplier for Fibonacci hashing: odd, and close to 2^64 divided by the golden ratio (Knuth, *The Art of Computer
/// Programming* 3, 6.4).
pub(super) const HASH_MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;
/// Number of slots in an empty index.
const SLOTS_MIN: usize = 1024;
/// A slot that has never been used.
const FREE: u32 = 0;
/// A slot whose block was removed.
const TOMBSTONE: u32 = u32::MAX;
/// The bits of a slot that hold a block number plus one.
const NUMBER_BITS: u32 = 24;
/// The most blocks that an index can hold.
pub(super) const BLOCKS_MAX: usize = (1 << NUMBER_BITS) - 2;

/// Maps `address` to a number below `count`, which is a power of two.
pub(crate) fn hash(address: u64, count: usize) -> usize {
    (address.wrapping_mul(HASH_MULTIPLIER) >> (u64::BITS - count.ilog2())) as usize
}

/// Hash table from start address to block, with open addressing. A slot holds a block number plus one, and above it
/// further bits of the hash. They spare most probes a look at the block, which is rarely in the processor's caches.
///
/// The table doubles when it is half full. Sizing it for a full cache from the start would touch a new page every few
/// blocks. A table of n slots occupies `all[n..2 * n]`.
#[derive(Debug)]
pub(super) struct Index {
    all: Array<u32>,
    slot_count: usize,
    /// Number of slots that are not `FREE`.
    used: usize,
}

impl Index {
    const fn words(blocks: usize) -> usize {
        2 * (blocks * 2 + SLOTS_MIN).next_power_of_two()
    }

    /// Memory needed for an index of `blocks` blocks.
    pub(super) const fn bytes(blocks: usize) -> usize {
        Self::words(blocks) * size_of::<u32>()
    }

    pub(super) fn new(arena: &mut Arena, blocks: usize) -> Option<Self> {
        let mut all = arena.array(Self::words(blocks))?;
        all.adopt_zeroed(FREE);
        Some(Self { all, slot_count: SLOTS_MIN, used: 0 })
    }

    pub(super) fn clear(&mut self) {
        self.all[..2 * self.slot_count].fill(FREE);
        (self.slot_count, self.used) = (SLOTS_MIN, 0);
    }

    /// Makes an empty index large enough for this many blocks, so that it need not double on the way.
    pub(super) fn reserve(&mut self, blocks: usize) {
        assert!(self.used == 0, "only an empty index can change its size in place");
        self.slot_count = (2 * blocks).next_power_of_two().clamp(self.slot_count, self.all.len() / 2);
    }

    /// The probe sequence for `start`.
    fn probes(&self, start: u64) -> impl Iterator<Item = usize> + use<> {
        let slot_count = self.slot_count;
        let first = hash(start, slot_count);
        (0..slot_count).map(move |n| slot_count | (first + n) & (slot_count - 1))
    }

    /// What the slot of block `number` holds.
    fn slot_for(number: u32, start: u64) -> u32 {
        (start.wrapping_mul(HASH_MULTIPLIER) as u32) & (u32::MAX << NUMBER_BITS) | (number + 1)
    }

    fn number_in(slot: u32) -> u32 {
        (slot & ((1 << NUMBER_BITS) - 1)) - 1
    }

    /// All blocks that begin at `start`.
    pub(super) fn all(&self, start: u64, fragments: &[Fragment]) -> impl Iterator<Item = u32> {
        let used = self.probes(start).map(|at| self.all[at]).take_while(|&slot| slot != FREE);
        let tag = Self::slot_for(0, start) >> NUMBER_BITS;
        let blocks = used.filter(move |&slot| slot != TOMBSTONE && slot >> NUMBER_BITS == tag).map(Self::number_in);
        blocks.filter(move |&block| fragments[block as usize].start == start)
    }

    /// Starts loading the first slot for `start`. In a large program it is rarely in the processor's caches.
    pub(super) fn prefetch(&self, start: u64) {
        let slot = &raw const self.all[self.slot_count | hash(start, self.slot_count)];
        // SAFETY: a prefetch has no effect on memory.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(slot.cast()) };
    }

    pub(super) fn find(&self, start: u64, fragments: &[Fragment]) -> Option<u32> {
        self.all(start, fragments).next()
    }

    pub(super) fn insert(&mut self, block: u32, fragments: &[Fragment]) {
        if 2 * self.used >= self.slot_count && 2 * self.slot_count < self.all.len() {
            self.double(fragments);
        }
        let mut probes = self.probes(fragments[block as usize].start);
        let at = probes.find(|&at| matches!(self.all[at], FREE | TOMBSTONE)).expect("the index is at most half full");
        self.used += usize::from(self.all[at] == FREE);
        self.all[at] = Self::slot_for(block, fragments[block as usize].start);
    }

    #[cold]
    fn double(&mut self, fragments: &[Fragment]) {
        let before = self.slot_count..2 * self.slot_count;
        (self.slot_count, self.used) = (2 * self.slot_count, 0);
        for at in before {
            if !matches!(self.all[at], FREE | TOMBSTONE) {
                self.insert(Self::number_in(self.all[at]), fragments);
            }
        }
    }

    pub(super) fn remove(&mut self, block: u32, fragments: &[Fragment]) {
        let start = fragments[block as usize].start;
        let slot = Self::slot_for(block, start);
        let found = self.probes(start).take_while(|&at| self.all[at] != FREE).find(|&at| self.all[at] == slot);
        if let Some(at) = found {
            self.all[at] = TOMBSTONE;
        }
    }
}

/// A memoised result of [`Cache::restore`]. A tool that inspects threads asks about the same few cache addresses
/// repeatedly.
#[derive(Clone, Copy, Debug)]
struct RestoreMemo {
    at: u32,
    state: State,
    ip: u64,
}

/// A direct-mapped table of those results, indexed by cache offset.
#[derive(Debug)]
pub(super) struct Recent(Array<RestoreMemo>);

/// An empty entry. Offset 0 belongs to the shared stubs, never to a block.
const EMPTY_MEMO: RestoreMemo = RestoreMemo { at: 0, state: State::EXACT, ip: 0 };

impl Recent {
    const COUNT: usize = 1024;
    /// Memory needed for the table.
    pub(super) const BYTES: usize = Self::COUNT * size_of::<RestoreMemo>();

    pub(super) fn new(arena: &mut Arena) -> Option<Self> {
        let mut entries = arena.array(Self::COUNT)?;
        entries.fill_up(EMPTY_MEMO);
        Some(Self(entries))
    }

    pub(super) fn clear(&mut self) {
        self.0.fill(EMPTY_MEMO);
    }

    fn slot(&mut self, at: u32) -> &mut RestoreMemo {
        &mut self.0[at as usize % Self::COUNT]
    }
}

impl Cache {
    /// Returns the exit with this number, or `None` if the number is out of range because the cache has been emptied.
    pub(crate) fn exit(&self, number: u32) -> Option<crate::translate::BlockExit> {
        self.exits.get(number as usize).map(|exit| exit.out)
    }

    /// Returns the cache address of the block that `exit` belongs to.
    pub(crate) fn code_of(&self, exit: u32) -> u64 {
        self.space.address() + u64::from(self.fragments[self.exits[exit as usize].fragment as usize].code)
    }

    /// Converts `context` from the processor's state at a cache address to the program's state. Returns whether the
    /// tick for the arrival at the new `context.ip` is still to be made, or `None` if there is no code at the old one.
    pub(crate) fn restore(&mut self, context: &mut Context, area: &Area) -> Option<bool> {
        if let Some(ticks) = self.stubs.restore(context, area, &self.marks[..self.routine_marks]) {
            return Some(ticks);
        }
        self.stubs.routines.restore(context, area);
        let at = u32::try_from(context.ip.checked_sub(self.space.address())?).ok()?;
        let mut known = *self.recent.slot(at);
        if at == EMPTY_MEMO.at || known.at != at {
            known = self.state_at(at)?;
            *self.recent.slot(at) = known;
        }
        known.state.restore(context, area, known.ip);
        Some(known.state.ticks)
    }

    /// The state at the cache offset `at`, in a block or an exit stub.
    fn state_at(&self, at: u32) -> Option<RestoreMemo> {
        let Some(exit) = self.space.exit_at(at).and_then(|number| self.exits.get(number)) else {
            let number = self.fragments.partition_point(|fragment| fragment.code <= at).checked_sub(1)?;
            let fragment = &self.fragments[number];
            return self.state_in(fragment, at - fragment.code, at);
        };
        // In an exit stub the registers hold the program's values, and the exit is already decided.
        let ip = match exit.out.kind {
            // The exceptions: the self-check and the tick may have spilled registers and the flags.
            ExitKind::Changed(end) | ExitKind::Report(end) | ExitKind::Stop(end) => {
                return self.state_in(&self.fragments[exit.fragment as usize], end - 1, at);
            }
            ExitKind::Block(_) | ExitKind::Native => exit.out.target,
            _ => exit.out.ip,
        };
        Some(RestoreMemo { at, state: State { ticks: exit.out.ticks, ..State::EXACT }, ip })
    }

    /// The state at `offset` in a block, as a result for the cache offset `at`.
    fn state_in(&self, fragment: &Fragment, offset: u32, at: u32) -> Option<RestoreMemo> {
        if offset >= fragment.length.into() {
            return None;
        }
        let marks = &self.marks[fragment.first_mark as usize..][..fragment.mark_count.into()];
        let mark = marks[marks.partition_point(|mark| u32::from(mark.offset) <= offset).checked_sub(1)?];
        let mut found = RestoreMemo { at, state: mark.state, ip: fragment.start + u64::from(mark.ip) };
        match mark.state.place {
            Place::Copies => found.ip += u64::from(offset - u32::from(mark.offset)),
            Place::Exit => {
                let out = self.exits[fragment.first_exit as usize + usize::from(mark.ip)].out;
                found.ip = out.target;
                found.state.ticks = out.ticks;
            }
            Place::Instruction | Place::Rcx | Place::Target => {}
        }
        Some(found)
    }
}
