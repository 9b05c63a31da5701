//! The debugger's watchpoints: code before each memory access that compares its address with the watched ranges.
//!
//! The ranges are constants in that code, so a change of the list flushes the code cache. An access that comes near a
//! range makes a clean call, which stops the thread. The debugger steps over the instruction, and then
//! asks [`take_hit`]. Whether a write counts is decided by comparing the contents, which also finds the kernel's writes.

use super::heap_watch::{self, SHAPE};
use crate::state::control;
use crate::upcalls::functions;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use relive_dbi::{
    Access, AccessKind, CleanCall, Condition, Gpr, Inserter, Operand, Progress, RoutineWriter, Site, Tool,
    read_own_memory, tool_word,
};
use relive_sys::linux::signal::is_own_code;
use relive_trace::control::debugger::{WATCHES_MAX, Watch, Watches};
use relive_trace::fnv;

/// The tool's word in the spill area for the address of the access. [`SHAPE`] has its size with the bits below.
const ADDRESS: usize = 0;
const READS: u32 = 1 << 16;
const WRITES: u32 = 1 << 17;
const REPEATS: u32 = 1 << 18;
/// In place of a shape: the instruction is the entry or the return of an observed function.
const HOOK: u32 = 1 << 19;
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
/// One more than the index of a range that stops without a change and has been accessed, or 0.
static ACCESSED: AtomicU32 = AtomicU32::new(0);

/// The request is a scan for watches, without steps or conditions, so nobody will look at the registers.
static IS_ONLY_SCANNING: AtomicBool = AtomicBool::new(false);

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

/// Whether an access needs a comparison with `watch`.
fn may_hit(site: &Site<'_>, access: &Access<'_>, watch: Watch) -> bool {
    let memory = access.memory();
    let instruction = site.instruction();
    if instruction.is_ip_rel_memory_operand() && memory.displacement() == instruction.ip_rel_memory_address() {
        let near = watch.address.saturating_sub(STATE_BYTES as u64)..watch.address + u64::from(watch.bytes);
        return near.contains(&memory.displacement());
    }
    // Most of the runtime's stores go to its own frames, which hold no value of the program.
    let is_in_frame = memory.base().is_gpr64() && memory.base().number() == usize::from(Gpr::RSP.number());
    !(watch.on_equal_write && is_in_frame && is_own_code(site.ip() as usize))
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
    fn skips(&self, block: &Range<u64>) -> bool {
        WATCHES.get().next().is_none() && heap_watch::skips(block) && !functions::has_hooks(block)
    }

    fn precede(&self, site: &Site<'_>, insert: &mut Inserter<'_, '_>) {
        if functions::is_hooked(site.ip()) {
            insert.code().store_immediate(tool_word(SHAPE), HOOK);
            insert.clean_call();
        }
    }

    fn instrument(&self, site: &Site<'_>, insert: &mut Inserter<'_, '_>) {
        heap_watch::instrument(site, insert);
        for access in site.accesses() {
            let mut shape = shape_of(&access);
            if access.repeated {
                shape |= site.instruction().memory_size().size() as u32;
            }
            if WATCHES.get().any(|watch| applies(watch, shape) && may_hit(site, &access, watch)) {
                check(&access, shape, insert);
            }
        }
    }

    fn keeps_dead_values(&self) -> bool {
        control::control_block().gdb.ignores_dead_values.load(Relaxed) == 0 && !IS_ONLY_SCANNING.load(Relaxed)
    }

    fn routines(&self, write: &mut RoutineWriter<'_, '_>) {
        write.begin(0);
        write.leave();
    }

    fn clean_call(&self, call: &mut CleanCall<'_>) {
        let shape = call.memory().word(SHAPE) as u32;
        if shape == HOOK {
            return functions::hook(call.context());
        }
        if shape == 0 {
            return WANTS_STEP.store(heap_watch::clean_call(call), Relaxed);
        }
        let range = accessed_range(call, shape);
        let overlaps = |watch: Watch| range.start < watch.address + u64::from(watch.bytes) && watch.address < range.end;
        for (number, watch) in (1..).zip(WATCHES.get()).filter(|&(_, watch)| applies(watch, shape) && overlaps(watch)) {
            if call.stop_before_instruction() {
                return WANTS_STEP.store(true, Relaxed);
            }
            IS_DIRECT.store(call.is_counted(), Relaxed);
            // The size of an `xsave` is only a bound, so the contents must show whether it has written here.
            if watch.on_read || watch.on_equal_write && shape & 0xFFFF != STATE_BYTES as u32 {
                ACCESSED.store(number, Relaxed);
            }
            // SAFETY: a clean call runs natively in a translated thread.
            may_change(unsafe { Progress::current() });
        }
    }
}

fn hash(watch: Watch) -> u64 {
    let mut buffer = [0; 4096];
    let end = watch.address + u64::from(watch.bytes);
    (watch.address..end).step_by(buffer.len()).fold(fnv::hash(&[]), |hash, at| {
        let wanted = ((end - at) as usize).min(buffer.len());
        let count = read_own_memory(at, &mut buffer[..wanted]);
        fnv::extend(hash, &buffer[..count])
    })
}

/// Watches `wanted` from now on.
pub(crate) fn set(wanted: &Watches) {
    let link = &control::control_block().gdb;
    let reads_registers = link.stepper.load(Relaxed) != 0 || !link.conditions.is_empty();
    let is_only_scanning = link.is_scan.load(Relaxed) != 0 && wanted.get().next().is_some() && !reads_registers;
    let has_changed = IS_ONLY_SCANNING.swap(is_only_scanning, Relaxed) != is_only_scanning;
    if heap_watch::update() || has_changed || !wanted.get().eq(WATCHES.get()) {
        WATCHES.set(wanted.get());
        super::flush(&(0..u64::MAX));
    }
    WATCHES.get().zip(&CONTENTS).for_each(|(watch, contents)| contents.store(hash(watch), Relaxed));
}

/// Ends all watches in a fork child. Its translated code still compares addresses, but no debugger would step over a hit.
pub(crate) fn forget() {
    WATCHES.set(core::iter::empty());
}

/// Notes that the thread is about to write to a watched range, or that the kernel may. It then stops at its next tick.
pub(crate) fn may_change(progress: &Progress) {
    if WATCHES.get().next().is_some() {
        MAY_HAVE_CHANGED.store(true, Relaxed);
        progress.stop_by(0);
    }
}

/// Whether the debugger wants every write, and the thread that made it.
pub(crate) fn wants_every_write() -> bool {
    WATCHES.get().any(|watch| watch.on_equal_write)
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

/// Notes a write to `range` that no instruction may show.
pub(crate) fn note_write(range: &Range<u64>, progress: &Progress) {
    for (number, watch) in (1..).zip(WATCHES.get()) {
        if watch.on_equal_write && range.start < watch.address + u64::from(watch.bytes) && watch.address < range.end {
            IS_DIRECT.store(false, Relaxed);
            ACCESSED.store(number, Relaxed);
            may_change(progress);
        }
    }
}
