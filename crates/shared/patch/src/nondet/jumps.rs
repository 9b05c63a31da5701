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
//! function with indirect jumps keeps its traps, because their targets are unknown. So does an instruction whose
//! neighbours another patch has [`taken`].

pub mod lazy_binding;
mod old_choice;
mod pc_map;
mod windows;

use super::patched_sites::{ALL, READ_EXEC, protect};
use super::{Kind, NondetInsn, PatchedSites, ScanCache};
use crate::analysis::decode::Instruction;
use crate::analysis::functions::File;
use crate::old_rules;
use crate::rewrite::saved_regs::{self, Handler, SavedRegisters};
use crate::rewrite::taken;
use crate::rewrite::window::JUMP_BYTES;
use crate::rewrite::window::relocate::Code;
use crate::storage::List;
use crate::syscalls;
use core::arch::global_asm;
use core::ops::Range;
use core::sync::atomic::{AtomicPtr, Ordering};
use pc_map::{INSTRUCTIONS, Lengths};
pub use pc_map::{copy_of, forget, original};
use relive_sys::linux::constants::PAGE;
use windows::Site;

const STUB_BYTES: usize = 128;
/// Offset of the code in a stub. The decoded instruction precedes it.
const CODE_OFFSET: usize = 32;
/// Offset of the routine's address, for stubs that are too far away for a direct call.
const ROUTINE_OFFSET: usize = STUB_BYTES - 8;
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
/// # Panics
/// If the stubs do not fit the memory that was mapped for them, which would be a bug.
///
/// # Safety
/// As for [`super::patch`], which must have written the traps.
pub unsafe fn upgrade_traps(
    patched: &PatchedSites,
    range: &Range<usize>,
    file: &File,
    offset: usize,
    cache: &ScanCache<'_>,
    handler: Handler,
) -> usize {
    let range = &file.clip_to_file(range, offset);
    // `cpuid` and `xgetbv` run once and not in loops, so they alone do not justify the work.
    let is_often = |(_, insn): (usize, NondetInsn)| !matches!(insn.kind, Kind::Processor | Kind::State);
    if old_rules::forbid(range.len(), old_choice::MAX_CODE_BYTES) || !patched.recorded_in(range).any(is_often) {
        return 0;
    }
    let Some(code) = file.bytes().get(offset..offset + range.len()) else { return 0 };
    let Some(mut sites) = sites_in(patched, range) else { return 0 };
    if windows::choose(&mut sites, file, code, offset, cache).is_none() {
        return 0;
    }
    let is_free = |site: &Site, window: &Range<usize>| {
        let own = range.start + site.at..range.start + site.at + site.insn.length;
        // SAFETY: the window lies in the mapping.
        unsafe { taken::may_widen(range.start + window.start, &code[window.clone()], &own) }
    };
    if old_rules::apply() {
        old_choice::narrow(&mut sites, is_free);
    }
    let window_of = |site: &Site| site.usable().find(|window| is_free(site, window));
    // An upper bound, because each jump may take bytes that the next one needs.
    let count = sites.iter().filter_map(window_of).count();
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
            for site in sites.iter() {
                let Some(window) = window_of(site) else { continue };
                assert!(made < count);
                made += usize::from(patch_window(site, window, range.start, code, stubs + made * STUB_BYTES).is_some());
            }
            protect(range, READ_EXEC);
        }
        syscalls::protect(stubs, stubs + bytes, false);
    }
    made
}

/// The traps in `range`, in ascending order and without windows yet. `None` if memory runs out.
fn sites_in(patched: &PatchedSites, range: &Range<usize>) -> Option<List<Site>> {
    let mut sites = List::new();
    for (address, insn) in patched.recorded_in(range) {
        sites.push(Site { at: address - range.start, insn, windows: [None; 2] })?;
    }
    sites.sort_unstable_by_key(|site| site.at);
    Some(sites)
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
unsafe fn patch_window(site: &Site, window: Range<usize>, start: usize, code: &[u8], stub: usize) -> Option<()> {
    let instruction_end = site.at + site.insn.length;
    let written = Code::at(stub + CODE_OFFSET, ROUTINE_OFFSET - CODE_OFFSET);
    let mut builder = StubBuilder { written, code, own: [0; INSTRUCTIONS], copies: [0; INSTRUCTIONS], count: 0 };
    builder.relocate(window.start..site.at, start)?;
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
    builder.add(site.insn.length, before)?;
    builder.relocate(instruction_end..window.end, start)?;
    builder.written.jump(start + window.end)?;
    let mut jump = Code::at(start + window.start, JUMP_BYTES);
    jump.jump(stub + CODE_OFFSET)?;
    if !pc_map::register(start + window.start, stub + CODE_OFFSET, builder.own, builder.copies) {
        return None;
    }
    // SAFETY: guaranteed by the caller.
    unsafe {
        (stub as *mut NondetInsn).write(site.insn);
        ((stub + ROUTINE_OFFSET) as *mut usize).write(routine);
        builder.written.write();
        jump.write();
    }
    taken::take_relocated(start + window.start, &code[window]);
    Some(())
}
