//! Writes the stubs in which patched atomic instructions run, and maps addresses between stubs and original code.
//!
//! The stubs of one mapping form an array sorted by instruction address, and each starts with a header. So a signal
//! handler can look them up without a lock while other threads map libraries.

use super::access::{Access, Operand};
use super::calls::{CALL_EPILOGUE, Calls};
use super::routines::Hooks;
use super::sites::{Site, TRAP_BYTES};
use super::{PatchCounts, Traps};
use crate::analysis::decode::Instruction;
use crate::rewrite::saved_regs::SavedRegisters;
use crate::rewrite::taken;
use crate::rewrite::window::JUMP_BYTES;
use crate::rewrite::window::relocate::Code;
use crate::storage::Slots;
use crate::syscalls::{map_near, protect};
use core::ops::Range;
use core::sync::atomic::{AtomicUsize, Ordering};
use relive_sys::linux::constants::PAGE;

/// The size and alignment of a stub.
pub const STUB_BYTES: usize = 128;
/// Offset of the word with its instruction's original address.
pub const PC_OFFSET: usize = core::mem::offset_of!(StubHeader, pc);
/// Offset of the code in a stub.
const CODE_OFFSET: usize = size_of::<StubHeader>();
/// Offset of the two routines' addresses, for stubs that are too far away for a direct call.
const ROUTINES_OFFSET: usize = STUB_BYTES - 16;
/// `ud2`.
const TRAP: [u8; TRAP_BYTES] = [0x0F, 0x0B];
/// Length of a short jump. Relocation turns it into a 32-bit jump.
const SHORT_JUMP_BYTES: usize = 2;

/// Describes a stub and the instruction that it runs.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
struct StubHeader {
    operand: Operand,
    pc: usize,
    /// Bytes of the patch window before the instruction and from its start, as in [`Site`]. Zero for a trap.
    window: [u8; 2],
    length: u8,
    /// Bytes of stub code before the first call; the next field counts both calls and the instruction.
    before: u8,
    between: u8,
    /// One bit for each relocated instruction: set if it was a short jump.
    short_jumps: u8,
    /// Whether this stub is reached from the previous stub, whose patch window covers this instruction too.
    covered: bool,
    /// As in [`Site`].
    spins: bool,
}

const _: () = assert!(size_of::<StubHeader>() == 32);

/// The address range of a patched mapping, and that of its stubs.
#[derive(Debug)]
struct PatchedMapping {
    code: [AtomicUsize; 2],
    stubs: [AtomicUsize; 2],
}

/// Most often empty. Signal handlers and watched accesses scan it each time.
// SAFETY: an entry consists of integers.
static MAPPINGS: Slots<PatchedMapping> = unsafe { Slots::new() };

/// Loads a range; empty if the mapping was forgotten.
fn range(of: &[AtomicUsize; 2]) -> Range<usize> {
    match of[0].load(Ordering::Acquire) {
        0 => 0..0,
        start => start..of[1].load(Ordering::Relaxed),
    }
}

impl PatchedMapping {
    /// An entry that describes no mapping; `None` if memory runs out.
    fn vacant() -> Option<&'static Self> {
        MAPPINGS.iter().find(|mapping| range(&mapping.code).start == 0).or_else(|| MAPPINGS.add())
    }

    fn publish(&self, code: &Range<usize>, stubs: &Range<usize>) {
        self.stubs[0].store(stubs.start, Ordering::Relaxed);
        self.stubs[1].store(stubs.end, Ordering::Relaxed);
        self.code[1].store(code.end, Ordering::Relaxed);
        self.code[0].store(code.start, Ordering::Release);
    }
}

/// Forgets the stubs of code that was unmapped, and of the rest of its mapping behind it.
pub fn forget(gone: &Range<usize>) {
    let meets = |code: Range<usize>| code.start < gone.end && gone.start < code.end;
    for mapping in MAPPINGS.iter().filter(|mapping| meets(range(&mapping.code))) {
        // The dynamic linker maps a whole library like its first segment, and then the data over the end of that.
        if range(&mapping.code).start < gone.start {
            mapping.code[1].store(gone.start, Ordering::Release);
        } else {
            mapping.code[0].store(0, Ordering::Release);
        }
    }
}

/// # Safety
/// The argument must be the address of a stub.
#[inline(always)]
unsafe fn head(stub: usize) -> &'static StubHeader {
    // SAFETY: guaranteed by the caller; stubs are never unmapped and their headers never change.
    unsafe { &*(stub as *const StubHeader) }
}

/// The header of the stub that contains `pc`.
fn stub_containing(pc: usize) -> Option<&'static StubHeader> {
    let mapping =
        MAPPINGS.iter().find(|mapping| range(&mapping.stubs).contains(&pc) && range(&mapping.code).start != 0)?;
    debug_assert!(mapping.stubs[0].load(Ordering::Relaxed).is_multiple_of(STUB_BYTES));
    // SAFETY: the address lies in an array of stubs.
    Some(unsafe { head(pc & !(STUB_BYTES - 1)) })
}

/// The address and header of the last stub whose instruction begins at or before `pc`.
fn before(pc: usize) -> Option<(usize, &'static StubHeader)> {
    let mapping = MAPPINGS.iter().find(|mapping| range(&mapping.code).contains(&pc))?;
    let stubs = range(&mapping.stubs);
    // SAFETY: the index is less than the number of stubs in the array.
    let at = |index: usize| unsafe { head(stubs.start + index * STUB_BYTES) };
    let (mut low, mut high) = (0, stubs.len() / STUB_BYTES);
    while low < high {
        let middle = low.midpoint(high);
        if at(middle).pc <= pc { low = middle + 1 } else { high = middle }
    }
    let index = low.checked_sub(1)?;
    Some((stubs.start + index * STUB_BYTES, at(index)))
}

/// The stub code at which a thread resumes after the `ud2` at `pc`.
pub fn stub_for_trap(pc: usize) -> Option<usize> {
    before(pc).filter(|(_, head)| head.pc == pc && head.window[1] == 0).map(|(stub, _)| stub + CODE_OFFSET)
}

/// Whether a jump leads to the stub of the instruction at `pc`.
pub(super) fn has_jump(pc: usize) -> bool {
    before(pc).is_some_and(|(_, head)| head.pc == pc && head.window[1] != 0)
}

/// Steps through a stub's relocated instructions.
struct Walk<'a> {
    head: &'a StubHeader,
    /// Relocated instructions seen so far.
    count: u32,
}

impl Walk<'_> {
    /// Calls `visit` with the original address of each instruction in `own` and the range of its copy, until it returns
    /// `true`. The copies start at `copy`.
    fn relocated(
        &mut self,
        own: Range<usize>,
        copy: usize,
        visit: &mut impl FnMut(usize, Range<usize>) -> bool,
    ) -> bool {
        let (mut from, mut to) = (own.start, copy);
        while from < own.end {
            // SAFETY: the slice is stub code and ends with the stub.
            let code = unsafe { core::slice::from_raw_parts(to as *const u8, STUB_BYTES - to % STUB_BYTES) };
            let Some(found) = Instruction::at(code) else { return false };
            if visit(from, to..to + found.length) {
                return true;
            }
            from += if self.head.short_jumps >> self.count & 1 != 0 { SHORT_JUMP_BYTES } else { found.length };
            to += found.length;
            self.count += 1;
        }
        false
    }
}

fn walk(head: &StubHeader, stub: usize, mut visit: impl FnMut(usize, Range<usize>) -> bool) -> bool {
    let [before, after] = head.window.map(usize::from);
    let first = stub + CODE_OFFSET;
    let middle = first + usize::from(head.before);
    let after_calls = middle + usize::from(head.between);
    let own = head.pc + usize::from(head.length);
    let mut walk = Walk { head, count: 0 };
    walk.relocated(head.pc - before..head.pc, first, &mut visit)
        || visit(head.pc, middle..after_calls)
        || walk.relocated(own..own.max(head.pc + after), after_calls, &mut visit)
}

/// A bit mask of the short jumps in `code`, starting at bit `count`.
fn short_jumps(code: &[u8], count: &mut u32) -> Option<u8> {
    let (mut at, mut bits) = (0, 0);
    while at < code.len() {
        let found = Instruction::at(&code[at..])?;
        let is_short = found.map == 0 && matches!(found.opcode, 0x70..=0x7F | 0xEB);
        if is_short && (found.length != SHORT_JUMP_BYTES || *count >= u8::BITS) {
            return None;
        }
        bits |= u8::from(is_short) << (*count & 7);
        *count += 1;
        at += found.length;
    }
    Some(bits)
}

/// The original address of the instruction that runs at `pc` in a stub.
pub fn original(pc: usize) -> Option<usize> {
    let head = stub_containing(pc)?;
    let mut found = 0;
    let is_there = walk(head, pc & !(STUB_BYTES - 1), |own, copy| {
        found = own;
        copy.contains(&pc)
    });
    is_there.then_some(found)
}

/// Whether `pc` lies in the part of a stub from the enter call to the end of the leave call.
pub fn is_ordered(pc: usize) -> bool {
    stub_containing(pc).is_some_and(|head| {
        let first = (pc & !(STUB_BYTES - 1)) + CODE_OFFSET + usize::from(head.before);
        (first..first + usize::from(head.between)).contains(&pc)
    })
}

/// The address of the relocated copy of the instruction at `pc`, if a patch overwrote its bytes.
pub fn copy_of(pc: usize) -> Option<usize> {
    if let Some((stub, _)) = before(pc).filter(|(_, head)| head.covered && head.pc == pc) {
        return Some(stub + CODE_OFFSET);
    }
    // A patch window that covers `pc` belongs to an instruction at or before it, or at most four instructions after it.
    let mapping = before(pc).into_iter().chain(before(pc + JUMP_BYTES));
    let takes = |head: &StubHeader| {
        let start = head.pc - usize::from(head.window[0]);
        head.window[1] != 0 && (start + 1..head.pc + usize::from(head.window[1])).contains(&pc)
    };
    let (stub, head) = mapping.into_iter().find(|(_, head)| takes(head))?;
    let mut found = 0;
    let is_there = walk(head, stub, |own, copy| {
        found = copy.start;
        own == pc
    });
    is_there.then_some(found)
}

/// The address that the calling stub's instruction accesses.
#[inline(always)]
pub fn operand(saved: &SavedRegisters) -> usize {
    // SAFETY: only stubs call the routines.
    let head = unsafe { head(saved.return_address() & !(STUB_BYTES - 1)) };
    head.operand.address(|number| saved.general(number))
}

/// Whether the calling stub's instruction only reads its operand.
#[inline(always)]
pub fn only_reads(saved: &SavedRegisters) -> bool {
    // SAFETY: as above.
    unsafe { head(saved.return_address() & !(STUB_BYTES - 1)) }.operand.is_only_read
}

/// The bytes of the calling stub's instruction, as relocated after the enter call.
pub fn code(saved: &SavedRegisters) -> &'static [u8] {
    // SAFETY: as above.
    let length = unsafe { head(saved.return_address() & !(STUB_BYTES - 1)) }.length;
    // SAFETY: the instruction follows the call's epilogue in the same stub, which never changes.
    unsafe {
        core::slice::from_raw_parts((saved.return_address() + CALL_EPILOGUE.len()) as *const u8, usize::from(length))
    }
}

/// Whether the calling stub's instruction is the load of a spin loop.
#[inline(always)]
pub fn spins(saved: &SavedRegisters) -> bool {
    // SAFETY: as above.
    unsafe { head(saved.return_address() & !(STUB_BYTES - 1)) }.spins
}

/// The original address of the calling stub's instruction.
#[inline(always)]
pub fn instruction_pc(saved: &SavedRegisters) -> usize {
    // SAFETY: as above.
    unsafe { head(saved.return_address() & !(STUB_BYTES - 1)) }.pc
}

/// Patches `sites`, as [`super::drop_unsafe_windows`] left them, in the mapping of `code` at `at`.
///
/// # Safety
/// The range must be a private, executable mapping of `code` that no thread is running. Calls must not overlap.
pub unsafe fn patch_sites(at: usize, code: &[u8], sites: &[Site], traps: Traps, hooks: Hooks) -> PatchCounts {
    let mut counts = PatchCounts::default();
    if sites.is_empty() {
        return counts;
    }
    hooks.install();
    let end = at + code.len();
    let bytes = (sites.len() * STUB_BYTES).next_multiple_of(PAGE);
    let Some(stubs) = map_near(at, end, bytes) else { return counts };
    // A trap whose stub cannot be found would kill the program.
    let Some(mapping) = PatchedMapping::vacant() else { return counts };
    let mut next = stubs;
    // SAFETY: guaranteed by the caller; the code is writable while it is patched, and the stubs were just mapped.
    unsafe {
        if protect(at, end, true) != 0 {
            return counts;
        }
        for chain in sites.chunk_by(|_, next| next.covered) {
            let wants_jump = traps != Traps::Always && chain[0].window[1] != 0;
            let made = if wants_jump && write_chain(chain, at, code, next, hooks).is_some() {
                counts.jumps += chain.iter().filter(|site| site.length > 0).count();
                chain.len()
            } else if traps == Traps::Never {
                0
            } else {
                let mut made = 0;
                for trap in chain.iter().filter(|site| site.length > 0).map(|site| site.as_trap()) {
                    let stub = next + made * STUB_BYTES;
                    let is_patched = write_chain(&[trap], at, code, stub, hooks).is_some();
                    counts.breakpoints += usize::from(!is_patched && is_breakpoint(at + trap.offset as usize));
                    made += usize::from(is_patched);
                }
                counts.traps += made;
                made
            };
            next += made * STUB_BYTES;
        }
        protect(at, end, false);
        protect(stubs, stubs + bytes, false);
    }
    mapping.publish(&(at..end), &(stubs..next));
    counts
}

/// # Safety
/// As for [`patch_sites`].
unsafe fn is_breakpoint(address: usize) -> bool {
    const BREAKPOINT: u8 = 0xCC;
    // SAFETY: guaranteed by the caller.
    unsafe { *(address as *const u8) == BREAKPOINT }
}

/// Writes the stubs of a chain of sites, and the jump or trap that leads to the first. On failure returns `None` and
/// leaves the code unchanged.
///
/// # Safety
/// As for [`write()`].
unsafe fn write_chain(chain: &[Site], start: usize, code: &[u8], stubs: usize, hooks: Hooks) -> Option<()> {
    let window = chain[0].start()..chain[chain.len() - 1].end();
    // SAFETY: guaranteed by the caller.
    if !unsafe { taken::may_replace(start + window.start, &code[window.clone()]) } {
        return None;
    }
    for (index, site) in chain.iter().enumerate().rev() {
        let next = chain.get(index + 1).map(|next| next.offset as usize);
        // SAFETY: guaranteed by the caller; the first site's jump is written last.
        unsafe { write(site, next, start, code, stubs + index * STUB_BYTES, hooks)? };
    }
    taken::take_relocated(start + window.start, &code[window]);
    Some(())
}

/// Writes a stub, and the jump or trap that leads to it; a covered site gets only the stub. If `next` names another
/// site, the stub continues in that site's stub. Returns `None`, with nothing changed, if a target is out of range.
///
/// # Safety
/// The caller must be allowed to write the stub, and the site in the code at `start`.
unsafe fn write(site: &Site, next: Option<usize>, start: usize, code: &[u8], stub: usize, hooks: Hooks) -> Option<()> {
    let offset = site.offset as usize;
    let [before, after] = site.window.map(usize::from);
    let instruction_end = offset + usize::from(site.length);
    let end = next.unwrap_or(site.end());
    let mut operand = if site.length == 0 { Operand::NONE } else { Access::of_site(&code[offset..])?.operand };
    if operand.relative {
        operand.displacement += (start + instruction_end) as i64;
    }
    let assemble = |calls: Calls| {
        let mut written = Code::at(stub + CODE_OFFSET, ROUTINES_OFFSET - CODE_OFFSET);
        written.relocate(&code[offset - before..offset], start + offset - before)?;
        let first = written.address();
        if site.length > 0 {
            calls.put_first(&mut written, stub + ROUTINES_OFFSET)?;
            written.relocate_access(&code[offset..instruction_end], start + offset)?;
            calls.put_second(&mut written, stub + ROUTINES_OFFSET + 8)?;
        }
        let ordered = first..written.address();
        written.relocate(&code[instruction_end..end], start + instruction_end)?;
        written.jump(if next.is_some() { stub + STUB_BYTES + CODE_OFFSET } else { start + end })?;
        Some((written, ordered, calls.routines))
    };
    // A long window leaves no room for a fast path.
    let (written, ordered, routines) =
        assemble(Calls::fastest(hooks, operand, site.spins)).or_else(|| assemble(Calls::shortest(hooks)))?;
    let mut count = 0;
    let head = StubHeader {
        operand,
        pc: start + offset,
        window: if after == 0 { [0; 2] } else { [site.window[0], (end - offset) as u8] },
        length: site.length,
        covered: site.covered,
        spins: site.spins,
        before: (ordered.start - stub - CODE_OFFSET) as u8,
        between: ordered.len() as u8,
        short_jumps: short_jumps(&code[offset - before..offset], &mut count)?
            | short_jumps(&code[instruction_end..end], &mut count)?,
    };
    let mut jump = Code::at(start + offset - before, JUMP_BYTES);
    match after {
        _ if site.covered => {}
        0 => jump.put(&TRAP)?,
        _ => jump.jump(stub + CODE_OFFSET)?,
    }
    // SAFETY: guaranteed by the caller.
    unsafe {
        (stub as *mut StubHeader).write(head);
        ((stub + ROUTINES_OFFSET) as *mut [usize; 2]).write(routines.map(|routine| routine as usize));
        written.write();
        jump.write();
    }
    Some(())
}
