//! Finds the place in a replay at which a recorded process began to count ticks, if that was between two anchors.
//!
//! The recording has a snapshot of the thread's state there, and the launcher says which parts of it the program can still
//! observe. The instruction gets a breakpoint. Each value that has once differed there becomes one of its conditions, which
//! translated code tests in nanoseconds.

use super::super::{fail, from_ucontext, to_ucontext};
use crate::gate::replay::syscalls::{self as replayed, RecordedSyscall};
use crate::gate::signals::async_replay::ask_what_is_live;
use crate::state::checked_memory;
use crate::state::thread::Thread;
use crate::tools::dbi;
use core::sync::atomic::Ordering::{Relaxed, Release};
use core::sync::atomic::{AtomicPtr, AtomicU64};
use relive_dbi::{CONDITIONS_MAX, Context, Equality, Place};
use relive_sys::linux::signal;
use relive_trace::record::TRANSLATION;
use relive_trace::snapshot::{FLAGS, RANGES, RIP, RSP, Snapshot, VECTORS, WORDS_MAX, mask};

/// The numbers of the general registers, in the order of a snapshot.
const NUMBERS: [u8; 16] = [8, 9, 10, 11, 12, 13, 14, 15, 7, 6, 5, 3, 2, 0, 1, 4];

struct Search {
    words: [u64; WORDS_MAX],
    word_count: usize,
    /// The general registers that must be equal, in bits 0 to 15, and then the vector registers.
    live: u64,
    flags: u64,
    /// The memory that must be equal: an address, then the offset in the snapshot plus `length << 32`.
    ranges: [[u64; 2]; RANGES],
    range_count: usize,
    /// The latest comes first.
    conditions: [Option<Equality>; CONDITIONS_MAX],
}

/// The instruction, or 0 if there is no search.
static ADDRESS: AtomicU64 = AtomicU64::new(0);
static SEARCH: AtomicPtr<Search> = AtomicPtr::new(core::ptr::null_mut());

/// The instruction at which the search stops the thread.
pub(crate) fn address() -> Option<u64> {
    Some(ADDRESS.load(Relaxed)).filter(|&address| address != 0)
}

/// A condition of the breakpoint at `ip`.
pub(crate) fn condition(ip: u64, index: usize) -> Option<Equality> {
    address().filter(|&address| address == ip)?;
    // SAFETY: a search has its state. The only thread is translating, and so does not change it.
    unsafe { (*SEARCH.load(Relaxed)).conditions[index] }
}

/// Begins to look for the state whose snapshot is in `record`.
pub(super) fn begin(thread: &Thread, record: RecordedSyscall) {
    let Some(memory) = dbi::map(size_of::<Search>()) else { fail("there is no memory") };
    let place = memory.cast::<Search>().as_ptr();
    // SAFETY: the memory is new and zeroed. That is a value of each other field, and the record is cut to the buffer's size.
    let search = unsafe {
        (&raw mut (*place).conditions).write([None; CONDITIONS_MAX]);
        (*place).word_count = (record.bytes as usize / size_of::<u64>()).min(WORDS_MAX);
        let mut filler = record.filler().as_new();
        filler.fill((&raw mut (*place).words).expose_provenance(), (*place).word_count * size_of::<u64>());
        filler.finish(TRANSLATION.into());
        &mut *place
    };
    let answered = ask_what_is_live(&search.words[..search.word_count], |answer| {
        (search.live, search.flags) = (answer.live.load(Relaxed), answer.flags.load(Relaxed));
        search.range_count = (answer.range_count.load(Relaxed) as usize).min(RANGES);
        for (range, given) in search.ranges.iter_mut().zip(&answer.ranges) {
            *range = given.each_ref().map(|word| word.load(Relaxed));
        }
    });
    let Some(snapshot) = answered.and(search.snapshot()) else { replayed::diverge(TRANSLATION.into()) };
    let ip = snapshot.register(RIP);
    SEARCH.store(place, Relaxed);
    set_address(thread, ip, ip);
}

/// Sets the [`address`] to `new`, and has the instruction at `ip` translated again.
fn set_address(thread: &Thread, ip: u64, new: u64) {
    ADDRESS.store(new, Relaxed);
    dbi::emulator().retranslate(ip);
    let slot = thread.replay.slot();
    slot.unplaced_signals.store((new != 0).into(), Relaxed);
    slot.seeks_signal_point.store((new != 0).into(), Release);
}

/// Called when the thread has reached the call `number` without having had the state.
pub(super) fn give_up(number: usize) -> ! {
    replayed::diverge(number)
}

/// Called at each stop. If the thread has the state, gives it the recorded values of the registers that are dead too.
pub(super) fn has_found(thread: &Thread, context: &mut Context) -> bool {
    if address() != Some(context.ip) {
        return false;
    }
    // SAFETY: a search has its state, which only this thread uses.
    let search = unsafe { &mut *SEARCH.load(Relaxed) };
    let (Some(snapshot), mut registers) = (search.snapshot(), to_ucontext(context)) else { return false };
    if let Some(wanted) = search.first_difference(&snapshot, &registers) {
        if !search.conditions.contains(&Some(wanted)) {
            search.conditions.rotate_right(1);
            search.conditions[0] = Some(wanted);
            dbi::emulator().retranslate(context.ip);
        }
        return false;
    }
    if (context.flags ^ snapshot.register(FLAGS)) & search.flags != 0 {
        return false;
    }
    (0..RSP).for_each(|index| registers.set_register(index, snapshot.register(index)));
    *context = from_ucontext(registers);
    set_address(thread, context.ip, 0);
    true
}

impl Search {
    fn snapshot(&self) -> Option<Snapshot<'_>> {
        Snapshot::new(&self.words[..self.word_count])
    }

    fn first_difference(&self, snapshot: &Snapshot<'_>, registers: &signal::Context) -> Option<Equality> {
        let is_live = |bit: usize| self.live >> bit & 1 != 0;
        let general = (0..=RSP)
            .find(|&index| (is_live(index) || index == RSP) && registers.register(index) != snapshot.register(index))
            .map(|index| Equality(Place::General(NUMBERS[index]), snapshot.register(index)));
        // SAFETY: the translator has saved the vector registers in the image that `registers` names.
        let (found, wanted) = (unsafe { registers.vectors() }, snapshot.vectors());
        let vector = || {
            (0..VECTORS / 2)
                .find(|&index| is_live(NUMBERS.len() + index) && found[2 * index] != wanted[2 * index])
                .map(|index| Equality(Place::Vector(index as u8), wanted[2 * index]))
        };
        let memory = || self.ranges[..self.range_count].iter().find_map(|range| difference_in(snapshot, *range));
        general.or_else(vector).or_else(memory)
    }
}

fn difference_in(snapshot: &Snapshot<'_>, [address, rest]: [u64; 2]) -> Option<Equality> {
    const WORD: usize = size_of::<u64>();
    let (offset, bytes) = (rest as u32 as usize, (rest >> 32) as usize);
    (0..bytes).step_by(WORD).find_map(|at| {
        let (start, length, mut found) = (address + at as u64, (bytes - at).min(WORD), [0; WORD]);
        let wanted = snapshot.bytes(offset + at, length)?;
        checked_memory::read(start as usize, &mut found[..length]).then_some(())?;
        let changed = (u64::from_le_bytes(found) ^ wanted) & mask(length);
        let byte = changed.lowest_one()? / u8::BITS;
        Some(if length == WORD {
            Equality(Place::Word(start), wanted)
        } else {
            Equality(Place::Byte(start + u64::from(byte)), wanted >> (byte * u8::BITS) & mask(1))
        })
    })
}
