//! The debugger's watchpoints: code before each memory access that compares its address with the watched ranges.
//!
//! The ranges are constants in that code, so a change of the list flushes the code cache. An access that comes near a
//! range makes a clean call, which stops the thread. The debugger steps over the instruction, and then
//! asks [`take_hit`]. Whether a write counts is decided by comparing the contents, which also finds the kernel's writes.

use core::ops::Range;
use core::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use relive_dbi::{
    Access, AccessKind, CleanCall, Condition, Gpr, Inserter, Operand, Progress, RoutineWriter, Site, Tool,
    read_own_memory, tool_word,
};
use relive_trace::control::debugger::{WATCHES_MAX, Watch, Watches};

/// The tool's words in the spill area: the address of the access, and its size with the bits below.
const ADDRESS: usize = 0;
const SHAPE: usize = 1;
const READS: u32 = 1 << 16;
const WRITES: u32 = 1 << 17;
const REPEATS: u32 = 1 << 18;
/// The size that is assumed for `xsave` and its kin.
const STATE_BYTES: usize = 4096;
const DIRECTION_FLAG: u64 = 1 << 10;

static WATCHES: Watches = Watches::empty();
/// A hash of the contents of each range when it was last looked at.
static CONTENTS: [AtomicU64; WATCHES_MAX] = [const { AtomicU64::new(0) }; WATCHES_MAX];
static MAY_HAVE_CHANGED: AtomicBool = AtomicBool::new(false);
/// The thread has been stopped before an access, and must make it in a single step.
static WANTS_STEP: AtomicBool = AtomicBool::new(false);
/// The access was such a step, and not made by the runtime or the kernel.
static IS_DIRECT: AtomicBool = AtomicBool::new(false);
/// One more than the index of a range that stops at reads and has been accessed, or 0.
static ACCESSED: AtomicU32 = AtomicU32::new(0);

/// The tool.
pub(super) struct WatchTool;

fn applies(watch: Watch, shape: u32) -> bool {
    watch.on_read && shape & READS != 0 || watch.on_write && shape & WRITES != 0
}

fn shape_of(access: &Access<'_>) -> u32 {
    let kinds = match access.kind {
        AccessKind::Read => READS,
        AccessKind::Write => WRITES,
        AccessKind::ReadWrite => READS | WRITES,
    };
    let bytes = if access.bytes == 0 && !access.repeated { STATE_BYTES } else { access.bytes };
    bytes as u32 | kinds | if access.repeated { REPEATS } else { 0 }
}

/// Emits the comparisons for one access.
fn check(access: &Access<'_>, shape: u32, insert: &mut Inserter<'_, '_>) {
    let (Some(address), Some(work)) = (insert.scratch(), insert.scratch()) else { return };
    if insert.address(access, address) {
        insert.clobber_flags();
        let before = (shape & 0xFFFF).saturating_sub(1);
        for watch in WATCHES.get().filter(|&watch| applies(watch, shape)) {
            let code = insert.code();
            if access.repeated {
                // `cmp work, 1` then always branches.
                code.constant(work, 0);
            } else {
                code.constant(work, u64::from(before).wrapping_sub(watch.address));
                code.lea(work, Operand::indexed(Some(address), work, 1, 0));
            }
            code.bytes(&[0x48 | work.number() >> 3, 0x81, 0xF8 | work.number() & 7]);
            code.bytes(&(watch.bytes + before).to_le_bytes());
            insert.cold_path(Condition::Below, |path| {
                path.write(|code| {
                    code.store(tool_word(ADDRESS), address);
                    code.store_immediate(tool_word(SHAPE), shape);
                });
                path.routine(0, work);
            });
        }
    }
    insert.give_back(address);
    insert.give_back(work);
}

/// The addresses that the access of a clean call covers.
fn accessed_range(call: &mut CleanCall<'_>, shape: u32) -> Range<u64> {
    let (start, bytes) = (call.memory().word(ADDRESS), u64::from(shape & 0xFFFF).max(1));
    if shape & REPEATS == 0 {
        return start..start.saturating_add(bytes);
    }
    let all = call.context().general[usize::from(Gpr::RCX.number())].saturating_mul(bytes);
    if call.context().flags & DIRECTION_FLAG == 0 {
        start..start.saturating_add(all)
    } else {
        (start + bytes).saturating_sub(all)..start + bytes
    }
}

impl Tool for WatchTool {
    fn instrument(&self, site: &Site<'_>, insert: &mut Inserter<'_, '_>) {
        for access in site.accesses() {
            let mut shape = shape_of(&access);
            if access.repeated {
                shape |= site.instruction().memory_size().size() as u32;
            }
            if WATCHES.get().any(|watch| applies(watch, shape)) {
                check(&access, shape, insert);
            }
        }
    }

    fn keeps_dead_values(&self) -> bool {
        true
    }

    fn routines(&self, write: &mut RoutineWriter<'_, '_>) {
        write.begin(0);
        write.leave();
    }

    fn clean_call(&self, call: &mut CleanCall<'_>) {
        let shape = call.memory().word(SHAPE) as u32;
        let range = accessed_range(call, shape);
        let overlaps = |watch: Watch| range.start < watch.address + u64::from(watch.bytes) && watch.address < range.end;
        for (number, watch) in (1..).zip(WATCHES.get()).filter(|&(_, watch)| applies(watch, shape) && overlaps(watch)) {
            if call.stop_before_instruction() {
                return WANTS_STEP.store(true, Relaxed);
            }
            IS_DIRECT.store(call.is_counted(), Relaxed);
            if watch.on_read {
                ACCESSED.store(number, Relaxed);
            }
            // SAFETY: a clean call runs natively in a translated thread.
            may_change(unsafe { Progress::current() });
        }
    }
}

fn hash(watch: Watch) -> u64 {
    const FNV_PRIME: u64 = 0x0100_0000_01B3;
    let mut buffer = [0; 4096];
    let end = watch.address + u64::from(watch.bytes);
    (watch.address..end).step_by(buffer.len()).fold(FNV_PRIME, |hash, at| {
        let wanted = ((end - at) as usize).min(buffer.len());
        let count = read_own_memory(at, &mut buffer[..wanted]);
        buffer[..count].iter().fold(hash, |hash, &byte| (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME))
    })
}

/// Watches `wanted` from now on.
pub(crate) fn set(wanted: &Watches) {
    if !wanted.get().eq(WATCHES.get()) {
        WATCHES.set(wanted.get());
        super::flush(&(0..u64::MAX));
    }
    WATCHES.get().zip(&CONTENTS).for_each(|(watch, contents)| contents.store(hash(watch), Relaxed));
}

/// Notes that the thread is about to write to a watched range, or that the kernel may. It then stops at its next tick.
pub(crate) fn may_change(progress: &Progress) {
    if WATCHES.get().next().is_some() {
        MAY_HAVE_CHANGED.store(true, Relaxed);
        progress.stop_by(0);
    }
}

/// Whether the thread must stop at its next instruction.
pub(crate) fn needs_step() -> bool {
    WANTS_STEP.swap(false, Relaxed) || MAY_HAVE_CHANGED.load(Relaxed)
}

/// Returns the index of a range that has been hit since the last call, and whether the thread's last step did that.
pub(crate) fn take_hit() -> Option<(u32, bool)> {
    if !MAY_HAVE_CHANGED.swap(false, Relaxed) {
        return None;
    }
    let mut hit = ACCESSED.swap(0, Relaxed).checked_sub(1);
    for ((index, watch), contents) in (0..).zip(WATCHES.get()).zip(&CONTENTS) {
        let now = hash(watch);
        if contents.swap(now, Relaxed) != now && watch.on_write {
            hit = hit.or(Some(index));
        }
    }
    let is_direct = IS_DIRECT.swap(false, Relaxed);
    hit.map(|index| (index, is_direct))
}
