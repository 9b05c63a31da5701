//! Upgrades the traps of nondeterministic instructions to jumps. A nearby stub then does what the `SIGILL` handler
//! would.
//!
//! A jump has five bytes, and the instructions have two or more. The other instructions in the patch window are
//! relocated to the stub:
//!
//! ```text
//! 0f 31        rdtsc          e9 …  jmp stub     stub:   relocated instructions from before it
//! 48 c1 e2 20  shl rdx, 32    20    (never run)          call the routine, below the red zone
//! 48 09 d0     or rax, rdx    …                          relocated instructions from after it
//!                                                        jmp back
//! ```
//!
//! The routine saves all registers, lets the handler change those that the instruction writes, and restores them.
//!
//! No branch may target the window, except for its first byte. Direct branches are found as in [`syscalls`]. A
//! function with indirect jumps keeps its traps, because their targets are unknown.

pub mod lazy_binding;
mod pc_map;
mod windows;

use super::patched_sites::{ALL, READ_EXEC, TRAP, protect};
use super::{Kind, NondetInsn, PatchedSites};
use crate::analysis::decode::Instruction;
use crate::analysis::functions::{CodeAnalysis, File};
use crate::rewrite::saved_regs::{self, Handler, SavedRegisters};
use crate::rewrite::window::relocate::Code;
use crate::rewrite::window::{JUMP_BYTES, Side};
use crate::syscalls;
use core::arch::global_asm;
use core::ops::Range;
use core::sync::atomic::{AtomicPtr, Ordering};
use pc_map::{INSTRUCTIONS, Lengths};
pub use pc_map::{copy_of, forget, original};
use relive_sys::linux::constants::PAGE;
use windows::{Window, Windows};

const STUB_BYTES: usize = 128;
/// Offset of the code in a stub. The decoded instruction precedes it.
const CODE_OFFSET: usize = 32;
/// Offset of the routine's address, for stubs that are too far away for a direct call.
const ROUTINE_OFFSET: usize = STUB_BYTES - 8;
/// Larger mappings keep their traps, and are not scanned for branches.
const MAX_CODE_BYTES: usize = 16 << 20;
const _: () = assert!(size_of::<NondetInsn>() <= CODE_OFFSET);

impl SavedRegisters {
    /// The original address of the instruction that the calling stub emulates.
    pub fn nondet_pc(&self) -> Option<usize> {
        original(self.return_address())
    }

    /// The instruction that the calling stub emulates.
    pub fn nondet_insn(&self) -> NondetInsn {
        // SAFETY: only stubs call the routine, and each begins with its decoded instruction.
        unsafe { *((self.return_address() & !(STUB_BYTES - 1)) as *const NondetInsn) }
    }
}

#[repr(transparent)]
struct Target(AtomicPtr<()>);

static HANDLER: Target = Target(AtomicPtr::new(core::ptr::null_mut()));

global_asm!(saved_regs::routine!("relive_outside"), handler = sym HANDLER);

unsafe extern "C" {
    fn relive_outside();
}

/// Replaces the traps in `range` by jumps to `handler` where possible, and returns how many it replaced. `range` maps
/// `file` from `offset` on.
///
/// # Safety
/// As for [`super::patch`], which must have written the traps.
pub unsafe fn upgrade_traps(
    patched: &PatchedSites,
    range: &Range<usize>,
    file: &File,
    offset: usize,
    handler: Handler,
) -> usize {
    let range = &file.clip_to_file(range, offset);
    // `cpuid` and `xgetbv` run once and not in loops, so they alone do not justify the work.
    let is_often = |(_, insn): (usize, NondetInsn)| !matches!(insn.kind, Kind::Processor | Kind::State);
    if range.len() > MAX_CODE_BYTES || !patched.recorded_in(range).any(is_often) {
        return 0;
    }
    let mut known = CodeAnalysis::of(file);
    let Some(code) = known.bytes().get(offset..offset + range.len()) else { return 0 };
    let windows = windows(patched, range, offset, &mut known, code);
    let count = windows.as_slice().len();
    if count == 0 {
        return 0;
    }
    HANDLER.0.store(handler as *mut (), Ordering::Release);
    let bytes = (count * STUB_BYTES).next_multiple_of(PAGE);
    let Some(stubs) = syscalls::map_near(range.start, range.end, bytes) else { return 0 };
    let mut made = 0;
    // SAFETY: guaranteed by the caller; the code is writable while it is patched, and the stubs were just mapped.
    unsafe {
        if protect(range, ALL) {
            for window in windows.as_slice().iter().flatten() {
                made += usize::from(patch_window(window, range.start, code, stubs + made * STUB_BYTES).is_some());
            }
            protect(range, READ_EXEC);
        }
        syscalls::protect(stubs, stubs + bytes, false);
    }
    made
}

/// Chooses the patch windows.
fn windows(
    patched: &PatchedSites,
    range: &Range<usize>,
    offset: usize,
    known: &mut CodeAnalysis<'_>,
    code: &[u8],
) -> Windows {
    let mut of = |side| {
        let mut windows = Windows::of(patched, range, offset, known, side);
        windows.retain(|_, window| is_as_in_file(window, range, code));
        windows.drop_entered(code);
        windows
    };
    let mut windows = of(Side::After);
    if windows.as_slice().len() < patched.recorded_in(range).count() {
        of(Side::Before).as_slice().iter().flatten().for_each(|&window| windows.insert(window));
    }
    windows
}

/// Whether the window's bytes equal those in the file, except for the instruction's own `ud2`.
fn is_as_in_file(window: &Window, range: &Range<usize>, code: &[u8]) -> bool {
    // SAFETY: the code is mapped, and no other thread changes it.
    let now = unsafe { core::slice::from_raw_parts((range.start + window.start) as *const u8, window.len()) };
    let at = window.insn_offset - window.start;
    let same = |(index, byte): (usize, &u8)| {
        let wanted = index.checked_sub(at).and_then(|index| TRAP.get(index)).unwrap_or(&code[window.start + index]);
        byte == wanted
    };
    now.iter().enumerate().all(same)
}

/// A stub under construction, with the length of each original instruction and of its copy.
struct StubBuilder<'a> {
    written: Code,
    code: &'a [u8],
    own: Lengths,
    copies: Lengths,
    count: usize,
}

impl StubBuilder<'_> {
    fn add(&mut self, own: usize, before: usize) -> Option<()> {
        *self.own.get_mut(self.count)? = own as u8;
        self.copies[self.count] = (self.written.address() - before) as u8;
        self.count += 1;
        Some(())
    }

    /// Relocates the instructions at the offsets `at` of the code that is mapped at `start`.
    fn relocate(&mut self, at: Range<usize>, start: usize) -> Option<()> {
        let mut next = at.start;
        while next < at.end {
            let (before, code) = (self.written.address(), &self.code[next..at.end]);
            let length = Instruction::at(code)?.length;
            self.written.relocate(&code[..length], start + next)?;
            self.add(length, before)?;
            next += length;
        }
        Some(())
    }
}

/// Writes a stub and the jump to it. Returns `None`, with nothing changed, if a target is out of range.
///
/// # Safety
/// The caller must be allowed to write the stub, and the window in the code at `start`.
unsafe fn patch_window(window: &Window, start: usize, code: &[u8], stub: usize) -> Option<()> {
    let instruction_end = window.insn_offset + window.insn.length;
    let written = Code::at(stub + CODE_OFFSET, ROUTINE_OFFSET - CODE_OFFSET);
    let mut builder = StubBuilder { written, code, own: [0; INSTRUCTIONS], copies: [0; INSTRUCTIONS], count: 0 };
    builder.relocate(window.start..window.insn_offset, start)?;
    let before = builder.written.address();
    // lea rsp, [rsp - 128]; call …; lea rsp, [rsp + 128]
    builder.written.put(&[0x48, 0x8D, 0x64, 0x24, 0x80])?;
    let routine = relive_outside as *const () as usize;
    // Prefer a direct call: the race detector would count a load in a stub as an access by the program.
    if syscalls::reaches(builder.written.address(), routine) {
        builder.written.put(&[0xE8])?;
        builder.written.displacement_to(routine)?;
    } else {
        builder.written.put(&[0xFF, 0x15])?;
        builder.written.displacement_to(stub + ROUTINE_OFFSET)?;
    }
    builder.written.put(&[0x48, 0x8D, 0xA4, 0x24, 0x80, 0, 0, 0])?;
    builder.add(window.insn.length, before)?;
    builder.relocate(instruction_end..window.end, start)?;
    builder.written.jump(start + window.end)?;
    let mut jump = Code::at(start + window.start, JUMP_BYTES);
    jump.jump(stub + CODE_OFFSET)?;
    if !pc_map::register(start + window.start, stub + CODE_OFFSET, builder.own, builder.copies) {
        return None;
    }
    // SAFETY: guaranteed by the caller.
    unsafe {
        (stub as *mut NondetInsn).write(window.insn);
        ((stub + ROUTINE_OFFSET) as *mut usize).write(routine);
        builder.written.write();
        jump.write();
    }
    Some(())
}
