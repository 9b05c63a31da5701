//! Conditional breakpoints: find the one execution of an instruction at which registers and memory have given values.
//! Replay uses them to deliver an asynchronous signal at its recorded point.
//!
//! A trap costs two microseconds for each hit, and a loop may hit millions of times. So the instruction is replaced by
//! a jump to a nearby stub, which compares inline:
//!
//! ```text
//! pc:     jmp  entry            entry:  relocated instructions from before the watched one
//!                                       save rcx, rdx below the red zone
//!                                       rcx = register - expected; jrcxz next; jmp miss   (for each check)
//!                                       syscall                    a candidate hit
//!                               miss:   restore
//!                               resume: the other relocated instructions; jmp back
//! ```
//!
//! Loads, `lea` and `jrcxz` leave the flags unchanged. The final `syscall` lies outside this library's code, so
//! [`relive_sys::linux::syscall_dispatch`] traps it, with all other registers as the program had them. The stack pointer is compared first,
//! so no other thread gets past the first check.
//!
//! Where the jump does not fit, a one-byte `int3` replaces the instruction, and its handler sends the thread to the
//! stub.
//!
//! Frozen: kept for parallel traces, which have no ticks to give a signal its position. It gets fixes only.

pub mod site;

use crate::rewrite::taken;
use crate::syscalls::LOW_STUBS_END;
use core::ops::Range;
use relive_sys::image::address_map::{PROGRAM, STUB_AREA};
use relive_sys::linux::confinement;
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::signal::Context;
use relive_sys::linux::syscall::number::{MMAP, MPROTECT};
use relive_sys::linux::syscall::{self, syscall6};

/// The register or memory that a check reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checked {
    /// A general-purpose register, by its index in the kernel's signal context.
    Register(usize),
    /// The lowest eight bytes of a vector register.
    Vector(usize),
    /// An address, and a length of 1, 2, 4 or 8 bytes.
    Memory(usize, usize),
}

/// One condition of a breakpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Check {
    /// What to read.
    pub what: Checked,
    /// The value that it must have.
    pub expected: u64,
}

/// The maximum number of simultaneous breakpoints in a process.
pub const MAX_STUBS: usize = 64;
/// The maximum number of checks in a stub.
pub const MAX_CHECKS: usize = 40;
/// Length of the jump to a stub.
pub const JUMP_BYTES: usize = 5;
const STUB_BYTES: usize = 4096;
const MISS: usize = 112;
const ENTRY: usize = 144;
const CHECK_BYTES: usize = 45;
/// The maximum length of the relocated code that runs before the comparison.
pub const LEAD_BYTES: usize = 64;
const _: () = assert!(ENTRY + LEAD_BYTES + 64 + MAX_CHECKS * CHECK_BYTES <= STUB_BYTES);
/// The reserved areas for stubs: near a non-PIE program, near a PIE program, and near the libraries. The runtime maps
/// nothing else there.
const STUB_AREAS: [usize; 3] = [LOW_STUBS_END, PROGRAM - 0x20_0000, STUB_AREA.end];
const STUB_AREA_BYTES: usize = MAX_STUBS * STUB_BYTES;
/// `int3`.
pub const TRAP: u8 = 0xCC;
/// For each register index in the kernel's signal context, its number in instruction encodings.
const NUMBERS: [u8; 16] = [8, 9, 10, 11, 12, 13, 14, 15, 7, 6, 5, 3, 2, 0, 1, 4];
const RDX: usize = 12;
const RCX: usize = 14;
const RSP: usize = 15;
const R11: usize = 3;
/// How far the stub lowers the stack pointer: the red zone plus its own save area.
const FRAME_BYTES: i32 = 160;

/// The address of stub number `index` in an area within jump range of `pc`. `mapped` tracks which areas are mapped.
/// `None` if no area is in range or it cannot be mapped.
pub fn stub_near(pc: usize, index: usize, mapped: &mut [bool; STUB_AREAS.len()]) -> Option<usize> {
    const REACH: usize = 0x7F00_0000;
    const ALL: usize = 7;
    const FLAGS: usize = 2 | 0x20 | 0x10_0000;
    let area = STUB_AREAS.iter().position(|&area| area.abs_diff(pc) < REACH)?;
    if !mapped[area] {
        // Writable and executable, because other threads may run one stub while another is written.
        // SAFETY: `MAP_FIXED_NOREPLACE` never replaces an existing mapping.
        let found = unsafe { syscall6(MMAP, STUB_AREAS[area], STUB_AREA_BYTES, ALL, FLAGS, usize::MAX, 0) };
        mapped[area] = found == STUB_AREAS[area] as isize;
    }
    mapped[area].then_some(STUB_AREAS[area] + index * STUB_BYTES)
}

/// Whether `pc`, the address of a trapped system call, is in a breakpoint stub.
pub fn is_stub(pc: usize) -> bool {
    STUB_AREAS.iter().any(|&area| (area..area + STUB_AREA_BYTES).contains(&pc))
}

/// Whether `pc` is in `stub`, which may be 0 for none.
pub fn in_stub(stub: usize, pc: usize) -> bool {
    stub != 0 && (stub..stub + STUB_BYTES).contains(&pc)
}

/// The entry point of a stub.
pub fn entry_of(stub: usize) -> usize {
    stub + ENTRY
}

/// Emits machine code at an address.
struct Writer(usize);

impl Writer {
    /// # Safety
    /// The current address must be writable stub memory.
    unsafe fn put(&mut self, bytes: &[u8]) {
        // SAFETY: guaranteed by the caller.
        unsafe { core::ptr::copy_nonoverlapping(bytes.as_ptr(), self.0 as *mut u8, bytes.len()) };
        self.0 += bytes.len();
    }

    unsafe fn jump(&mut self, to: usize) {
        let distance = (to as isize - (self.0 + JUMP_BYTES) as isize) as i32;
        // SAFETY: guaranteed by the caller.
        unsafe {
            self.put(&[0xE9]);
            self.put(&distance.to_le_bytes());
        }
    }

    /// Emits code that loads the value to check into rcx.
    unsafe fn load(&mut self, what: Checked) {
        let high = |number: u8| if number >= 8 { 4 } else { 0 };
        // SAFETY: guaranteed by the caller.
        unsafe {
            match what {
                Checked::Register(RCX) => self.put(&[0x48, 0x8B, 0x0C, 0x24]),
                Checked::Register(RDX) => self.put(&[0x48, 0x8B, 0x4C, 0x24, 0x08]),
                Checked::Register(RSP) => {
                    self.put(&[0x48, 0x8D, 0x8C, 0x24]);
                    self.put(&FRAME_BYTES.to_le_bytes());
                }
                Checked::Register(index) => {
                    let number = NUMBERS[index];
                    self.put(&[0x48 | high(number), 0x89, 0xC1 | (number & 7) << 3]);
                }
                Checked::Vector(index) => {
                    let number = index as u8;
                    self.put(&[0x66, 0x48 | high(number), 0x0F, 0x7E, 0xC1 | (number & 7) << 3]);
                }
                Checked::Memory(address, length) => {
                    self.put(&[0x48, 0xB9]);
                    self.put(&address.to_le_bytes());
                    self.put(match length {
                        8 => &[0x48, 0x8B, 0x09],
                        4 => &[0x8B, 0x09],
                        2 => &[0x0F, 0xB7, 0x09],
                        _ => &[0x0F, 0xB6, 0x09],
                    });
                }
            }
        }
    }
}

/// Writes a breakpoint stub. Its own thread may be at the stub's end meanwhile; other threads only before the second
/// check.
///
/// # Panics
/// If the code or the checks do not fit.
///
/// # Safety
/// `at` must come from [`stub_near`], and `resume` must fit before the comparison code.
pub unsafe fn write_stub(at: usize, [lead, resume]: [&[u8]; 2], back: usize, checks: &[Check]) {
    assert!(
        resume.len() + JUMP_BYTES <= MISS && lead.len() <= LEAD_BYTES && checks.len() <= MAX_CHECKS,
        "stub overflow"
    );
    // SAFETY: the caller guarantees stub memory, and the assertion checked the sizes.
    unsafe {
        let mut writer = Writer(at);
        writer.put(resume);
        writer.jump(back);
        let mut writer = Writer(at + MISS);
        writer.put(&[0x48, 0x8B, 0x0C, 0x24, 0x48, 0x8B, 0x54, 0x24, 0x08, 0x48, 0x8D, 0xA4, 0x24]);
        writer.put(&FRAME_BYTES.to_le_bytes());
        writer.jump(at);
        let mut writer = Writer(at + ENTRY);
        writer.put(lead);
        writer.put(&[0x48, 0x8D, 0xA4, 0x24]);
        writer.put(&(-FRAME_BYTES).to_le_bytes());
        writer.put(&[0x48, 0x89, 0x0C, 0x24, 0x48, 0x89, 0x54, 0x24, 0x08]);
        for check in checks {
            writer.load(check.what);
            writer.put(&[0x48, 0xBA]);
            writer.put(&check.expected.wrapping_neg().to_le_bytes());
            writer.put(&[0x48, 0x8D, 0x0C, 0x11, 0xE3, JUMP_BYTES as u8]);
            writer.jump(at + MISS);
        }
        // mov [rsp + 16], r11; syscall; ud2
        writer.put(&[0x4C, 0x89, 0x5C, 0x24, 0x10, 0x0F, 0x05, 0x0F, 0x0B]);
    }
}

/// Restores the registers that a stub changed, so that `context` shows the program's state at the breakpoint.
///
/// # Safety
/// The context must be that of a system call for which [`is_stub`] holds.
pub unsafe fn leave_stub(context: &mut Context) {
    let frame = context.register(RSP);
    // SAFETY: the stub saved three words there.
    let [rcx, rdx, r11] = unsafe { *(frame as *const [u64; 3]) };
    context.set_register(RCX, rcx);
    context.set_register(RDX, rdx);
    context.set_register(R11, r11);
    context.set_register(RSP, frame + FRAME_BYTES as u64);
}

/// Whether a breakpoint can be a jump in the window of `window_bytes` at `start`.
///
/// A breakpoint relocates the code as it is in memory, so it may lie on top of another patch, and it is not added to the
/// record of [`taken`] bytes. But that code does not show where the stubs of other patches return.
pub fn can_jump(start: usize, window_bytes: usize) -> bool {
    window_bytes >= JUMP_BYTES && !taken::is_entered(&(start..start + JUMP_BYTES))
}

/// The original bytes that a breakpoint overwrote.
pub type OriginalBytes = [u8; 8];

/// Sets a breakpoint at `pc`: a jump to the stub `at`, or `int3` if `window_bytes` is too small for a jump. Returns the
/// original bytes, or `None` if the code cannot be written.
///
/// # Safety
/// No branch may target the window after its first byte, and no other thread may be in it, unless it is a single
/// instruction.
pub unsafe fn watch(pc: usize, at: usize, window_bytes: usize) -> Option<OriginalBytes> {
    let mut before = OriginalBytes::default();
    // SAFETY: this is code that the calling thread is about to run.
    unsafe { core::ptr::copy_nonoverlapping(pc as *const u8, before.as_mut_ptr(), window_bytes.min(JUMP_BYTES)) };
    if window_bytes < JUMP_BYTES {
        return write_code(pc, &[TRAP]).then_some(before);
    }
    let distance = (at + ENTRY) as isize - (pc + JUMP_BYTES) as isize;
    let mut jump = [0xE9, 0, 0, 0, 0];
    jump[1..].copy_from_slice(&(distance as i32).to_le_bytes());
    replace(pc, &jump).then_some(before)
}

/// Removes a breakpoint set by [`watch`].
///
/// # Safety
/// `before` must be what `watch` returned.
pub unsafe fn unwatch(pc: usize, window_bytes: usize, before: &OriginalBytes) {
    if window_bytes < JUMP_BYTES {
        write_code(pc, &before[..1]);
    } else {
        replace(pc, &before[..JUMP_BYTES]);
    }
}

/// Overwrites live code. A jump to itself holds any thread that arrives while the remaining bytes are written.
fn replace(pc: usize, bytes: &[u8]) -> bool {
    const ITSELF: [u8; 2] = [0xEB, 0xFE];
    write_code(pc, &ITSELF) && write_code(pc + 2, &bytes[2..]) && write_code(pc, &bytes[..2])
}

/// Writes at most a page to memory that may be read-only or code. Returns `false` if the kernel refuses.
///
/// # Safety
/// The caller must be allowed to change that memory.
pub unsafe fn write_protected(pc: usize, bytes: &[u8]) -> bool {
    write_code(pc, bytes)
}

/// Writes through `/proc/self/mem`, because the code is not writable.
fn write_code(pc: usize, bytes: &[u8]) -> bool {
    let is_kept = confinement::is_confined();
    let open = || u32::try_from(syscall::open(b"/proc/self/mem\0", syscall::O_RDWR)).ok();
    let Some(fd) = (if is_kept { confinement::own_memory() } else { open() }) else { return false };
    // SAFETY: `bytes` is readable; the caller is responsible for the target.
    let written = unsafe { syscall::write_at(fd, bytes.as_ptr().addr(), bytes.len(), pc as u64) };
    if !is_kept {
        syscall::close(fd);
    }
    tell_translator(pc..pc + bytes.len());
    written == bytes.len() as isize
}

/// Tells the binary translator, if there is one, that code has changed.
///
/// The translator assumes that read-only code is constant, and does not see writes through `/proc/self/mem`. So this
/// makes an `mprotect` call from the changed page to past the end of the address space, which the translator sees and
/// the kernel rejects.
fn tell_translator(changed: Range<usize>) {
    const READ_EXECUTE: usize = 5;
    let (first, last) = (changed.start & !(PAGE - 1), (changed.end - 1) & !(PAGE - 1));
    for page in [first, last].into_iter().take(if first == last { 1 } else { 2 }) {
        // SAFETY: the range wraps around, so the kernel changes nothing.
        unsafe { syscall6(MPROTECT, page, page.wrapping_neg(), READ_EXECUTE, 0, 0, 0) };
    }
}
