//! Saves stacks for the launcher to unwind, as registers and the words above the stack pointer.
//!
//! Most accesses share a saved stack. Two stacks with the same instruction, the same stack pointer and the same code
//! addresses at the same offsets have the same frames, whatever other data they hold, so only one is kept.

use super::recent_stacks::{Position, RecentStacks};
use crate::access_tool;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;
use relive_happens_before::Table;
use relive_rt::state::thread;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::maps;
use relive_sys::linux::signal::is_own_code;
use relive_trace::races::result_file::STACK_WORDS_MAX;

/// The index of the stack pointer among the general-purpose registers.
pub(super) const RSP: usize = 4;
/// The number of stack words saved where a lock is taken.
pub(super) const LOCK_WORDS: usize = 384;
/// The number of stack words saved for a hot instruction.
pub(super) const HOT_WORDS: usize = 192;
/// The number of words saved when stacks will not be shown: enough to identify an access's function and its variables.
const FEW_WORDS: usize = 32;
/// The limit for all stacks together: 32 MiB. Beyond it, only the registers are saved.
const WORDS_MAX: usize = 4 << 20;
/// The number of requests without room between two sweeps for unused stacks. A sweep visits every stack, so the
/// interval doubles whenever a sweep frees less than an eighth of the limit.
const SWEEP_INTERVAL: u32 = 1024;
const SWEEP_INTERVAL_MAX: u32 = 64 * SWEEP_INTERVAL;
/// The number of saved registers.
const REGISTERS: usize = 8;

/// The registers that an unwinder needs, followed by the stack words.
pub(super) type Stack = Arc<Vec<u64>>;

/// The deduplicated set of saved stacks.
pub(super) struct Stacks {
    known: Table<Stack, CallPath>,
    /// The total number of words in `known`.
    words: usize,
    /// The requests without room that are left until the next sweep, and the current interval between sweeps.
    until_sweep: u32,
    sweep_interval: u32,
    code: Code,
    /// A buffer for stack words, read before it is known whether they will be saved.
    read: Vec<u64>,
}

/// A call path: the instruction, the stack pointer, a hash of the return addresses, and the limit on saved words.
type CallPath = (u64, u64, u64, usize);

impl Stacks {
    /// Creates an empty set. If `short` is set, only enough words are saved to identify the innermost function.
    pub(super) fn new(short: bool) -> Self {
        let read = alloc::vec![0; if short { FEW_WORDS } else { STACK_WORDS_MAX }];
        Self {
            known: Table::default(),
            words: 0,
            until_sweep: 0,
            sweep_interval: SWEEP_INTERVAL,
            code: Code::default(),
            read,
        }
    }

    /// Notes that the set of mapped files may have changed.
    pub(super) fn code_changes(&mut self) {
        self.code.ranges.clear();
    }

    /// True if `address` may be in a mapped program or library. Their data follows their code.
    pub(super) fn may_be_in_module(&mut self, address: u64) -> bool {
        const DATA_BYTES_MAX: u64 = 1 << 30;
        if self.code.ranges.is_empty() {
            self.code.read();
        }
        self.code
            .hulls
            .iter()
            .any(|hull| !hull.is_empty() && (hull.start..hull.end + DATA_BYTES_MAX).contains(&address))
    }

    /// Saves up to `most` words of the calling thread's stack, given its registers. `own` is the range of that stack,
    /// if known, and `recent` belongs to that thread.
    pub(super) fn of(
        &mut self,
        general: &[u64; 16],
        ip: u64,
        own: &Range<u64>,
        most: usize,
        recent: &mut RecentStacks,
    ) -> Stack {
        let position = Position::new(general, ip, most);
        if let Some(stack) = recent.find(position) {
            return stack;
        }
        let mut registers = registers(general, ip);
        let most = most.min(self.read.len());
        let buffer = &mut self.read[..most];
        let of_runtime = read_runtime_stack(&mut registers, buffer);
        let (rest, from) = (&mut buffer[of_runtime..], registers[1] + 8 * of_runtime as u64);
        let is_own = own.contains(&from) && from.is_multiple_of(8);
        let count = of_runtime + if is_own { read_own(from, own.end, rest) } else { read_by_kernel(from, rest) };
        let mut callers = self.code.callers(&self.read[..count]);
        let stack = self.intern(registers, count, (registers[0], registers[1], hash(&callers), most));
        if is_own && is_whole(&stack) {
            for (offset, _) in &mut callers {
                *offset += if *offset < 8 * of_runtime as u64 { general[RSP] } else { registers[1] };
            }
            // SAFETY: these words have just been read from the thread's two stacks.
            unsafe { recent.insert(position, callers, &stack) };
        }
        stack
    }

    /// Returns the saved stack with these registers and the first `count` words that were read.
    fn intern(&mut self, registers: [u64; REGISTERS], count: usize, path: CallPath) -> Stack {
        if let Some(known) = self.known.get(&path) {
            return known.clone();
        }
        if !self.has_room(REGISTERS + count) {
            return Arc::new(Vec::from(registers));
        }
        let mut kept = Vec::with_capacity(REGISTERS + count);
        kept.extend(registers);
        kept.extend(&self.read[..count]);
        let kept = Arc::new(kept);
        self.words += kept.len();
        self.known.insert(path, kept.clone());
        kept
    }

    fn has_room(&mut self, words: usize) -> bool {
        if self.words + words <= WORDS_MAX {
            return true;
        }
        if let Some(left) = self.until_sweep.checked_sub(1) {
            self.until_sweep = left;
        } else {
            let before = self.words;
            self.known.retain(|_, stack| Arc::strong_count(stack) > 1);
            self.words = self.known.values().map(|stack| stack.len()).sum();
            self.sweep_interval = if before - self.words < WORDS_MAX / 8 {
                (self.sweep_interval * 2).min(SWEEP_INTERVAL_MAX)
            } else {
                SWEEP_INTERVAL
            };
            self.until_sweep = self.sweep_interval;
        }
        self.words + words <= WORDS_MAX
    }
}

/// True if there was room to save the stack's words.
pub(super) fn is_whole(stack: &Stack) -> bool {
    stack.len() > REGISTERS
}

/// The word at the stack pointer.
pub(super) fn top(stack: &Stack) -> Option<u64> {
    stack.get(REGISTERS).copied()
}

/// The first code address on the stack that is neither in relive nor in the C runtime: most likely their caller.
pub(super) fn caller(stack: &Stack) -> Option<u64> {
    let words = stack.iter().skip(REGISTERS).copied();
    let is_ours = |word: u64| is_own_code(word as usize) || access_tool::is_of_runtime(word);
    words.filter(|&word| !is_ours(word)).find(|&word| access_tool::is_in_file(word))
}

const GRANULE_BITS: u32 = 16;
const GRANULES: usize = 1 << 16;

/// The address ranges of file-backed code.
#[derive(Default)]
struct Code {
    /// Sorted by address. Empty if not read yet.
    ranges: Vec<Range<u64>>,
    /// The hulls of the program's and of the libraries' code.
    hulls: [Range<u64>; 2],
    /// Whether a granule may hold code, by its number modulo [`GRANULES`]. That excludes most words of a stack.
    granules: Vec<bool>,
}

impl Code {
    fn read(&mut self) {
        let ranges = &mut self.ranges;
        maps::each_file_of_code(|range, _, _| ranges.push(range.start as u64..range.end as u64));
        ranges.sort_unstable_by_key(|range| range.start);
        let hull = |part: &[Range<u64>]| match part {
            [] => 0..0,
            [first, .., last] => first.start..last.end,
            [one] => one.clone(),
        };
        let gap = |at: &usize| ranges[*at].start - ranges[at - 1].end;
        let (low, high) = ranges.split_at((1..ranges.len()).max_by_key(gap).unwrap_or(0));
        self.hulls = [hull(low), hull(high)];
        self.granules = alloc::vec![false; GRANULES];
        for granule in ranges.iter().flat_map(|range| range.start >> GRANULE_BITS..=(range.end - 1) >> GRANULE_BITS) {
            self.granules[granule as usize % GRANULES] = true;
        }
    }

    fn contains(&self, word: u64) -> bool {
        self.granules[(word >> GRANULE_BITS) as usize % GRANULES] && {
            let after = self.ranges.partition_point(|range| range.start <= word);
            after > 0 && word < self.ranges[after - 1].end
        }
    }

    /// The code addresses among `words`, each after its offset in bytes.
    fn callers(&mut self, words: &[u64]) -> Vec<(u64, u64)> {
        if self.ranges.is_empty() {
            self.read();
        }
        (0..).step_by(8).zip(words.iter().copied()).filter(|&(_, word)| self.contains(word)).collect()
    }
}

fn hash(callers: &[(u64, u64)]) -> u64 {
    const ODD: u64 = 0x9E37_79B9_7F4A_7C15;
    callers
        .iter()
        .fold(ODD, |hash, &(offset, word)| ((hash.rotate_left(29) ^ word).wrapping_mul(ODD) ^ offset).wrapping_mul(ODD))
}

/// The address range of the calling thread's stack, which contains `pointer`.
pub(crate) fn stack_of_caller(pointer: u64) -> Range<u64> {
    if let Some(stack) = thread::current().stack.get() {
        return stack.bottom() as u64..(stack.bottom() + stack.size()) as u64;
    }
    let mut found = 0..0;
    maps::each(|range| {
        let range = range.start as u64..range.end as u64;
        if range.contains(&pointer) {
            found = range;
        }
    });
    found
}

/// The registers that an unwinder needs.
fn registers(general: &[u64; 16], ip: u64) -> [u64; REGISTERS] {
    const RBX: usize = 3;
    const RBP: usize = 5;
    let [.., r12, r13, r14, r15] = *general;
    [ip, general[RSP], general[RBP], general[RBX], r12, r13, r14, r15]
}

/// If `pointer` is on the runtime stack, returns the program's stack pointer at the switch. Otherwise returns
/// `pointer`.
pub(super) fn pointer_of_program(pointer: u64) -> u64 {
    runtime_stack::bounds(pointer as usize).map_or(pointer, |[_, left]| left as u64)
}

/// If the stack pointer is on the runtime stack, reads that stack's words. Pointers into it are relocated to just below
/// the point where the thread left the program's stack, so the unwinder sees one contiguous stack.
fn read_runtime_stack(registers: &mut [u64; REGISTERS], into: &mut [u64]) -> usize {
    let pointer = registers[1];
    let Some([top, left]) = runtime_stack::bounds(pointer as usize).filter(|_| pointer.is_multiple_of(8)) else {
        return 0;
    };
    let count = read_own(pointer, top as u64, into);
    let distance = (left as u64).wrapping_sub(top as u64);
    let part = pointer..=top as u64;
    for word in registers.iter_mut().chain(&mut into[..count]).filter(|word| part.contains(word)) {
        *word = word.wrapping_add(distance);
    }
    count
}

/// Reads words from the calling thread's stack pointer up to the end of its stack. This is frequent, so it avoids
/// system calls.
fn read_own(pointer: u64, end: u64, into: &mut [u64]) -> usize {
    let count = (((end - pointer) / 8) as usize).min(into.len());
    for (index, word) in into[..count].iter_mut().enumerate() {
        // SAFETY: the word is on the calling thread's own stack, above its pointer and within its mapping. The read is
        // volatile because other threads may write there.
        *word = unsafe { (pointer as *const u64).add(index).read_volatile() };
    }
    count
}

/// Reads words up to the first unmapped address. It goes page by page, because the kernel returns all of a page or
/// nothing.
fn read_by_kernel(pointer: u64, into: &mut [u64]) -> usize {
    let mut bytes = [0u8; STACK_WORDS_MAX * 8];
    let bytes = &mut bytes[..into.len() * 8];
    let mut read = 0;
    while read < bytes.len() {
        let from = pointer + read as u64;
        let part = (PAGE - from as usize % PAGE).min(bytes.len() - read);
        if relive_dbi::read_own_memory(from, &mut bytes[read..read + part]) < part {
            break;
        }
        read += part;
    }
    let words = bytes[..read].as_chunks::<8>().0.iter().map(|word| u64::from_le_bytes(*word));
    into.iter_mut().zip(words).map(|(to, word)| *to = word).count()
}

#[cfg(test)]
mod tests {
    use super::{Code, FEW_WORDS, LOCK_WORDS, REGISTERS, RecentStacks, Stacks, WORDS_MAX, is_whole};
    use alloc::sync::Arc;
    use alloc::vec::Vec;

    #[test]
    fn the_hash_depends_only_on_code_addresses() {
        let mut code = Code::default();
        code.read();
        let here = the_hash_depends_only_on_code_addresses as *const () as u64;
        assert!(code.contains(here) && !code.contains(0) && !code.contains(u64::MAX));
        assert!(!code.contains(core::ptr::from_ref(&here).addr() as u64));
        let mut hash = |words: &[u64]| super::hash(&code.callers(words));
        assert_eq!(hash(&[here, 1, 2]), hash(&[here, 3, 4]));
        assert_ne!(hash(&[here, 1]), hash(&[here + 1, 1]));
        assert_ne!(hash(&[here, 1]), hash(&[1, here]));
    }

    #[test]
    fn a_recent_stack_is_reused_only_with_the_same_callers() {
        let caller = a_recent_stack_is_reused_only_with_the_same_callers as *const () as u64;
        let words = [1, caller, 2].map(core::cell::Cell::new);
        let start = words.as_ptr().expose_provenance() as u64;
        let (mut stacks, mut recent) = (Stacks::new(false), RecentStacks::default());
        let mut save = || stacks.of(&[start; 16], 1, &(start..start + 24), LOCK_WORDS, &mut recent);
        let first = save();
        words[0].set(5);
        assert!(Arc::ptr_eq(&first, &save()));
        words[1].set(caller + 1);
        assert_eq!(save()[REGISTERS..], [5, caller + 1, 2]);
    }

    #[test]
    fn stacks_are_deduplicated_and_bounded() {
        let words: Vec<u64> = (0..4 * LOCK_WORDS as u64).collect();
        let start = words.as_ptr().addr() as u64;
        let own = start..start + 8 * words.len() as u64;
        let mut stacks = Stacks::new(false);
        let mut at = |ip| {
            let mut general = [0; 16];
            general[super::RSP] = start;
            stacks.of(&general, ip, &own, LOCK_WORDS, &mut RecentStacks::default())
        };
        let first = at(1);
        assert!(Arc::ptr_eq(&first, &at(1)));
        assert_eq!((first[0], first[1], &first[REGISTERS..]), (1, start, &words[..LOCK_WORDS]));
        let room = WORDS_MAX / (REGISTERS + LOCK_WORDS);
        let kept: Vec<_> = (1..=2 * room as u64).map(&mut at).collect();
        assert_eq!(kept.iter().filter(|stack| is_whole(stack)).count(), room);
        drop(kept);
        let again: Vec<_> = (0..2 * room as u64).map(|n| at(u64::MAX - n)).collect();
        assert!(again.iter().any(is_whole), "unused stacks are swept");
        let short = Stacks::new(true).of(&[start; 16], 1, &own, LOCK_WORDS, &mut RecentStacks::default());
        assert_eq!(short[REGISTERS..], words[..FEW_WORDS]);
    }
}
