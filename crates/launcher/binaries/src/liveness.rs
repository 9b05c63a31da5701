//! Liveness analysis for replaying asynchronous signals. A replayed process asks for it when it sets a conditional
//! breakpoint on the instruction at which a signal was delivered.
//!
//! The answer comes from the process's own code and memory, and has three parts:
//!
//! - the registers and memory of the snapshot that the program can still observe (`walk`);
//! - further memory that distinguishes one hit of the instruction from another: the snapshot's windows that live
//!   pointers lead to;
//! - relocated code for the instructions that the breakpoint's jump overwrites (`relocated`), provided that no branch leads
//!   into them (`branch_targets`).
//!
//! The launcher does this work because it needs a heap and the unwinder of `relive_debuginfo`.
//!
//! Frozen: kept because a trace of parallel threads has only a snapshot for a signal's position. The serial levels count
//! ticks instead. It gets fixes only.

mod branch_targets;
mod memory;
mod relocated;
mod walk;

use branch_targets::CodeLayout;
use memory::{Memory, Patch};
use relive_debuginfo::locate::{CallerFrame, Unwinder};
use relive_debuginfo::stacks::StackSnapshot;
use relive_processes::procfs;
use relive_sys::image::address_map::OWN;
use relive_trace::snapshot::{LivenessQuery, PATCHES, RANGES, RBP, RIP, RSP, Snapshot, WORDS_MAX, query_kind, state};
use rustix::thread::futex;
use std::cell::RefCell;
use std::ops::Range;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed};
use walk::Live;

thread_local! {
    /// The unwinder of the process that asked last. It is cached because one process often gets many signals.
    static UNWINDER: RefCell<Option<Unwinder>> = const { RefCell::new(None) };
}

/// Whether `value` points into the runtime's own memory or library. Such a pointer means nothing to the program.
fn is_ours(value: u64) -> bool {
    const OURS: std::ops::Range<u64> = 0x2000_0000_0000..0x3000_0000_0000;
    OURS.contains(&value) || OWN.contains(&(value as usize))
}

/// The result of one query.
#[derive(Debug, Default)]
struct Answer {
    live: Live,
    window: relocated::PatchWindow,
    /// The memory to compare: address, offset in the snapshot, and length.
    ranges: Vec<[u64; 3]>,
}

/// Answers the pending query, if there is one. Also frees the query slot if the process that asked has died.
///
/// The answer tells of a process's memory, so it is given only for one that `is_member` of the session.
pub fn answer(survey: &LivenessQuery, is_member: impl FnOnce(u32) -> bool) {
    let (now, pid) = (survey.state.load(Acquire), survey.pid.load(Relaxed));
    if now == state::ASKED {
        let answer = is_member(pid).then(|| analyse(survey, pid)).flatten().unwrap_or_default();
        write(survey, &answer);
        survey.answered.fetch_add(1, Relaxed);
        let _ = survey.state.compare_exchange(state::ASKED, state::ANSWERED, AcqRel, Relaxed);
        let _ = futex::wake(&survey.state, futex::Flags::empty(), i32::MAX as u32);
    } else if now == state::ANSWERED && !procfs::alive(pid) {
        survey.state.store(state::FREE, std::sync::atomic::Ordering::Release);
    }
}

fn analyse(survey: &LivenessQuery, pid: u32) -> Option<Answer> {
    let patches = (0..PATCHES).map(|i| Patch::new([0, 1, 2].map(|j| survey.patches[i][j].load(Relaxed))));
    let memory = Memory::open(pid, patches.flatten().collect())?;
    if survey.query_kind.load(Relaxed) == query_kind::COPIES {
        copies(survey, &memory);
        return None;
    }
    let count = usize::try_from(survey.snapshot[1].load(Relaxed)).ok().filter(|&count| count <= WORDS_MAX)?;
    let bytes = memory.read(survey.snapshot[0].load(Relaxed), count * 8);
    let words: Vec<u64> = bytes.as_chunks::<8>().0.iter().map(|bytes| u64::from_le_bytes(*bytes)).collect();
    let snapshot = Snapshot::new(&words)?;
    let concurrent = survey.query_kind.load(Relaxed) == query_kind::CONCURRENT;
    let (callers, functions) = callers_and_functions(&snapshot, &memory);
    let (mut live, seen) = walk::from(&snapshot, &memory, &callers);
    let known = CodeLayout::new(&memory, seen, functions, snapshot.register(RIP));
    live.forget(|index| is_ours(snapshot.register(index)));
    let at = [0, 1].map(|i| survey.stub_addresses[i].load(Relaxed));
    let window = relocated::find(&memory, snapshot.register(RIP), at, &known, concurrent);
    let ranges = ranges(&snapshot, &live, concurrent);
    Some(Answer { live, window, ranges })
}

/// Returns the callers of the function in which the snapshot was taken, innermost first, and the function bounds of its
/// file.
fn callers_and_functions(snapshot: &Snapshot<'_>, memory: &Memory) -> (Vec<CallerFrame>, Vec<Range<u64>>) {
    const RBX: usize = 11;
    let stack = snapshot.register(RSP);
    let kept = snapshot.windows().find(|&(start, _, words)| (start..start + words.len() as u64 * 8).contains(&stack));
    let words = kept.map_or(&[][..], |(start, _, words)| &words[((stack - start) / 8) as usize..]);
    let registers = [RIP, RSP, RBP, RBX, 4, 5, 6, 7].map(|index| snapshot.register(index));
    let modules = memory.code();
    UNWINDER.with_borrow_mut(|known| {
        let fits = known.take().filter(|known| known.is_for(&modules));
        let unwinder = known.insert(fits.unwrap_or_else(|| Unwinder::new(modules)));
        let waiting = unwinder.callers(&StackSnapshot { registers, words: words.to_vec() });
        (waiting, unwinder.functions(snapshot.register(RIP)))
    })
}

/// Answers a request for copies of single instructions, relocated to other addresses.
fn copies(survey: &LivenessQuery, memory: &Memory) {
    for (index, known) in survey.copies.iter().enumerate() {
        let [pc, at] = [0, 1].map(|i| known[i].load(Relaxed));
        let copy = if pc == 0 { None } else { relocated::copy(memory, pc, at) };
        let copy = copy.unwrap_or_default();
        for (word, bytes) in survey.copied[index].iter().zip(copy.chunks(8)) {
            let mut whole = [0; 8];
            whole[..bytes.len()].copy_from_slice(bytes);
            word.store(u64::from_le_bytes(whole), Relaxed);
        }
        survey.copied_bytes[index].store(copy.len() as u64, Relaxed);
    }
}

/// Returns the memory ranges to compare: what the program goes on to read and, unless `concurrent` threads may change
/// them, the snapshot's windows other than the stack. Most of the stack is garbage.
fn ranges(snapshot: &Snapshot<'_>, live: &Live, concurrent: bool) -> Vec<[u64; 3]> {
    let mut ranges = Vec::new();
    for &(address, length) in &live.memory {
        let Some(offset) = snapshot.offset_of(address, length) else { continue };
        let value = snapshot.bytes(offset, length.min(8) as usize).unwrap_or(0);
        if length != 8 || !is_ours(value) {
            ranges.push([address, offset as u64, length]);
        }
    }
    if !concurrent {
        ranges.extend(
            windows_of_heap(snapshot).map(|(start, begin, words)| [start, begin as u64 * 8, words.len() as u64 * 8]),
        );
    }
    ranges.truncate(RANGES);
    ranges
}

fn windows_of_heap<'a>(snapshot: &Snapshot<'a>) -> impl Iterator<Item = relive_trace::snapshot::Window<'a>> + use<'a> {
    const LARGEST: usize = 16;
    snapshot.windows().filter(|(_, _, words)| words.len() <= LARGEST)
}

fn write(survey: &LivenessQuery, answer: &Answer) {
    survey.live.store(answer.live.mask(), Relaxed);
    survey.flags.store(answer.live.flags, Relaxed);
    survey.window_bytes.store(answer.window.length as u64, Relaxed);
    survey.code_bytes.store(answer.window.code.len() as u64, Relaxed);
    survey.lead.store(answer.window.lead as u64, Relaxed);
    survey.lead_bytes.store(answer.window.lead_code.len() as u64, Relaxed);
    let code = survey.code.iter().zip(answer.window.code.chunks(8));
    for (word, bytes) in code.chain(survey.lead_code.iter().zip(answer.window.lead_code.chunks(8))) {
        let mut whole = [0; 8];
        whole[..bytes.len()].copy_from_slice(bytes);
        word.store(u64::from_le_bytes(whole), Relaxed);
    }
    survey.range_count.store(answer.ranges.len() as u64, Relaxed);
    for (words, [address, offset, length]) in survey.ranges.iter().zip(&answer.ranges) {
        words[0].store(*address, Relaxed);
        words[1].store(offset | length << 32, Relaxed);
    }
}
