//! Collects what `relive why` asks of a scan: the registers before each step, and the heap calls that concern an address.
//!
//! Only the runner calls this. The allocator is not counted code, so the step after a call's first instruction is its
//! return.

use super::{RUN_START, RUNNER_INDEX, link, runner_state};
use crate::tools::dbi::{self, heap_watch};
use core::ptr::{NonNull, null_mut};
use core::sync::atomic::{AtomicPtr, Ordering::Relaxed};
use relive_dbi::{Context, Gpr, read_own_memory};
use relive_trace::control::debugger::history::{HEAP_FUNCTIONS, HEAP_WATCH, HeapFunction, STEP_WORDS, STEPS_MAX};
use relive_trace::control::debugger::{Moment, Reason, Stop};

static STEPS: AtomicPtr<[u64; STEP_WORDS]> = AtomicPtr::new(null_mut());

/// A call of the allocator that has not returned yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeapCall {
    scan: u64,
    at: Moment,
    function: HeapFunction,
    stack: u64,
    first_argument: u64,
    bytes: u64,
    /// Its argument is the block around the watched address.
    frees: bool,
}

/// Appends the step at `at` to the log, if the server wants one.
pub(super) fn log_step(at: Moment, context: &Context) {
    let log = &link().step_log;
    if log.is_on.load(Relaxed) == 0 {
        return;
    }
    let map = || dbi::map(STEPS_MAX * size_of::<[u64; STEP_WORDS]>()).map(NonNull::cast);
    let Some(steps) = NonNull::new(STEPS.load(Relaxed)).or_else(map) else { return };
    STEPS.store(steps.as_ptr(), Relaxed);
    log.address.store(steps.as_ptr().expose_provenance() as u64, Relaxed);
    let fs_base = runner_state().serial.view.get().fs_base;
    let mut words = [0; STEP_WORDS];
    words[..16].copy_from_slice(&context.general);
    words[16..].copy_from_slice(&[context.flags, at.ip, at.clock, fs_base, RUN_START.load(Relaxed)]);
    let index = log.count.fetch_add(1, Relaxed) as usize % STEPS_MAX;
    // SAFETY: the mapping has room for `STEPS_MAX` steps, and only the runner writes to it.
    unsafe { steps.add(index).write(words) };
}

pub(super) fn watches_heap() -> bool {
    link().heap.address.load(Relaxed) != 0
}

/// The runner's call whose return this scan waits for.
pub(super) fn open_call() -> Option<HeapCall> {
    let call = runner_state().serial.heap_call.get()?;
    (watches_heap() && call.scan == link().heap.scan.load(Relaxed)).then_some(call)
}

fn register(context: &Context, register: Gpr) -> u64 {
    context.general[usize::from(register.number())]
}

fn checked_word(address: u64) -> u64 {
    let mut bytes = [0; 8];
    read_own_memory(address, &mut bytes);
    u64::from_le_bytes(bytes)
}

fn hit(at: Moment, call: Option<Moment>, found: [u64; 3]) -> Stop {
    link().heap.found.iter().zip(found).for_each(|(word, value)| word.store(value, Relaxed));
    Stop { at, thread: RUNNER_INDEX.load(Relaxed), reason: Reason::Watch(HEAP_WATCH), access: call }
}

/// Called at a breakpoint. Returns a hit if the watched block is about to be freed.
pub(super) fn enter_heap(at: Moment, context: &Context) -> Option<Stop> {
    let heap = &link().heap;
    if at.clock > heap.until.load(Relaxed) {
        return None;
    }
    let (function, _) = HEAP_FUNCTIONS[heap.functions.iter().position(|it| it.load(Relaxed) == at.ip)?];
    let first_argument = register(context, Gpr::RDI);
    let frees = matches!(function, HeapFunction::Free | HeapFunction::Realloc)
        && heap_watch::contains(first_argument, heap.address.load(Relaxed));
    let bytes = match function {
        HeapFunction::Free if !frees => return None,
        HeapFunction::Free => 0,
        HeapFunction::Malloc => return None,
        HeapFunction::Calloc => first_argument.saturating_mul(register(context, Gpr::RSI)),
        HeapFunction::Realloc | HeapFunction::Aligned => register(context, Gpr::RSI),
        HeapFunction::PosixMemalign => register(context, Gpr::RDX),
    };
    if open_call().is_none() {
        heap.open_calls.fetch_add(1, Relaxed);
    }
    let stack = register(context, Gpr::RSP);
    let call = HeapCall { scan: heap.scan.load(Relaxed), at, function, stack, first_argument, bytes, frees };
    runner_state().serial.heap_call.set(Some(call));
    (function == HeapFunction::Free).then(|| hit(at, Some(call.at), [first_argument, 0, 0]))
}

/// Called at each stop. Returns a hit if a call has just allocated or freed the watched block.
pub(super) fn leave_heap(at: Moment, context: &Context) -> Option<Stop> {
    let call = open_call().filter(|call| register(context, Gpr::RSP) > call.stack)?;
    runner_state().serial.heap_call.set(None);
    link().heap.open_calls.fetch_sub(1, Relaxed);
    let result = register(context, Gpr::RAX);
    let block = match call.function {
        HeapFunction::PosixMemalign if result as u32 == 0 => checked_word(call.first_argument),
        HeapFunction::Free | HeapFunction::PosixMemalign => 0,
        _ => result,
    };
    if block != 0 && link().heap.address.load(Relaxed).wrapping_sub(block) < call.bytes {
        let old = if call.function == HeapFunction::Realloc { call.first_argument } else { 0 };
        return Some(hit(at, Some(call.at), [block, call.bytes, old]));
    }
    let has_failed = block == 0 && call.bytes != 0;
    (call.frees && !has_failed).then(|| hit(at, Some(call.at), [call.first_argument, 0, 0]))
}

/// The same for `malloc`, at whose start the thread does not stop.
pub(super) fn leave_malloc(at: Moment) -> Option<Stop> {
    heap_watch::take_allocation().map(|[block, bytes]| hit(at, None, [block, bytes, 0]))
}
