//! Patches `syscall` instructions into jumps to the runtime. A jump costs a hundredth of a `SIGSYS` trap.
//!
//! The instruction has two bytes, and a jump has five. But libc follows nearly every `syscall` with a
//! position-independent comparison against the lowest error value:
//!
//! ```text
//! 0f 05                syscall          e9 xx xx xx xx   jmp  to the site's stub
//! 48 3d 00 f0 ff ff    cmp rax, -4096   …                (never run)
//! ```
//!
//! The stub loads the address after the comparison into rcx, which a system call clobbers anyway, and jumps to a shared
//! routine. The routine preserves all registers but rax, rcx and r11, does the comparison, and resumes at that address.
//! To an unwinder it looks like a function called from the site. If `ret` and padding follow the `syscall`, the routine
//! resumes at a `ret` in the stub. All other sites, and those that a branch may lead into, are left to the trap.
//!
//! glibc 2.41 and later make all calls that are cancellation points at two sites that have none of these forms. There
//! the jump replaces the instruction before the `syscall`, and the stub begins with a copy of it; see also
//! [`cancellable`].

pub(crate) mod branch_targets;
pub mod cancellable;
mod find;
pub mod program_call;

use crate::old_rules;
use crate::rewrite::taken;
use crate::storage::Slots;
use relive_sys::image::address_map::STUB_AREA;
use relive_sys::linux::constants::{PAGE, READ_WRITE};
use relive_sys::linux::syscall::{number, syscall6};

use core::arch::global_asm;
use core::sync::atomic::{AtomicPtr, AtomicUsize, Ordering};
pub use find::{Query, Site, Sites};

/// `syscall`.
const CALL: [u8; 2] = [0x0F, 0x05];
/// The instructions that may follow a `syscall`, each with the routine that executes them instead.
const AFTER: [(&[u8], unsafe extern "C" fn()); 6] = [
    (&[0x48, 0x3D, 0x00, 0xF0, 0xFF, 0xFF], relive_site_4096),
    (&[0x48, 0x3D, 0x01, 0xF0, 0xFF, 0xFF], relive_site_4095),
    (&[0x3D, 0x00, 0xF0, 0xFF, 0xFF], relive_site_4096_short),
    // glibc's `ioctl` and `pthread_sigmask`.
    (&[0x89, 0xC2, 0x3D, 0x00, 0xF0, 0xFF, 0xFF], relive_site_copied),
    (&[0x89, 0xC2, 0xF7, 0xDA], relive_site_negated),
    // libgomp's futex calls test for `ENOSYS`.
    (&[0x48, 0x83, 0xF8, 0xDA], relive_site_38),
];
/// How many of those the old rules have.
const OLD_AFTER_COUNT: usize = 5;
const JUMP_BYTES: usize = 5;
const RET: u8 = 0xC3;
/// The form of a site that `ret` and padding follow.
const RETURNS: usize = AFTER.len();
/// Forms that are recognised by the instruction before the `syscall`: its bytes without the final displacement.
const BEFORE: [&[u8]; 3] = [
    // `mov [rsp + d], r11` in `__syscall_cancel_arch`.
    &[0x4C, 0x89, 0x5C, 0x24],
    // `mov rax, [rsp + d]` and `mov rax, [rbp + d]` in `__internal_syscall_cancel`, for a thread that can't be
    // cancelled.
    &[0x48, 0x8B, 0x44, 0x24],
    &[0x48, 0x8B, 0x45],
];
/// The form of the site in `__syscall_cancel_arch`, the first of [`BEFORE`].
const CANCELLABLE: usize = RETURNS + 1;
/// The offsets in a stub of its `ret` and of its site's address.
const STUB_RET_OFFSET: usize = 21;
const STUB_SITE_OFFSET: usize = 24;
/// `lea rcx, [rip + …]; jmp routine; …; ret; site`; where the routine is too far away, `jmp [rip + 0]; address`.
const STUB_BYTES: usize = 32;

/// Assembly that reloads the system call's arguments from the routine's frame.
macro_rules! arguments {
    () => {
        "mov rdi, [rsp]\nmov rsi, [rsp + 8]\nmov rdx, [rsp + 16]\n\
         mov r10, [rsp + 24]\nmov r8, [rsp + 32]\nmov r9, [rsp + 40]\n"
    };
}

macro_rules! routine {
    ($name:literal, $compare:literal) => {
        concat!(
            $crate::rewrite::saved_regs::begins!($name),
            ".cfi_def_cfa rsp, 0\n",
            ".cfi_register rip, rcx\n",
            // Skip the program's red zone.
            "lea rsp, [rsp - 128]\n",
            ".cfi_def_cfa_offset 128\n",
            "push rcx\n",
            ".cfi_def_cfa_offset 136\n",
            ".cfi_offset rip, -136\n",
            "push rbp\n",
            ".cfi_def_cfa_offset 144\n",
            ".cfi_offset rbp, -144\n",
            "mov rbp, rsp\n",
            ".cfi_def_cfa_register rbp\n",
            "and rsp, -16\n",
            "sub rsp, 320\n",
            "mov [rsp], rdi\n",
            "mov [rsp + 8], rsi\n",
            "mov [rsp + 16], rdx\n",
            "mov [rsp + 24], r10\n",
            "mov [rsp + 32], r8\n",
            "mov [rsp + 40], r9\n",
            "movaps [rsp + 48], xmm0\n",
            "movaps [rsp + 64], xmm1\n",
            "movaps [rsp + 80], xmm2\n",
            "movaps [rsp + 96], xmm3\n",
            "movaps [rsp + 112], xmm4\n",
            "movaps [rsp + 128], xmm5\n",
            "movaps [rsp + 144], xmm6\n",
            "movaps [rsp + 160], xmm7\n",
            "movaps [rsp + 176], xmm8\n",
            "movaps [rsp + 192], xmm9\n",
            "movaps [rsp + 208], xmm10\n",
            "movaps [rsp + 224], xmm11\n",
            "movaps [rsp + 240], xmm12\n",
            "movaps [rsp + 256], xmm13\n",
            "movaps [rsp + 272], xmm14\n",
            "movaps [rsp + 288], xmm15\n",
            "mov [rsp + 304], rax\n",
            "mov rdi, rax\n",
            "mov rsi, rsp\n",
            "lea rdx, [rbp + 8]\n",
            "cld\n",
            "call qword ptr [rip + {handler}]\n",
            "test rdx, rdx\n",
            "jz 2f\n",
            // The routine makes the system call itself. The kernel clobbers the return predictor, so any function
            // called before the system call would mispredict its return.
            "mov [rsp + 312], rdx\n",
            "mov rax, [rsp + 304]\n",
            arguments!(),
            ".globl ",
            $name,
            "_call\n.hidden ",
            $name,
            "_call\n",
            $name,
            "_call:\n",
            "syscall\n",
            "mov rdi, [rsp + 304]\n",
            "mov rsi, rsp\n",
            "mov rdx, rax\n",
            "call qword ptr [rsp + 312]\n",
            "2:\n",
            // Wipe the stack that the callees used, because its content differs in a replay.
            "pxor xmm0, xmm0\n",
            "movups [rsp - 16], xmm0\n",
            "movups [rsp - 32], xmm0\n",
            "movups [rsp - 48], xmm0\n",
            "movups [rsp - 64], xmm0\n",
            "movups [rsp - 80], xmm0\n",
            "movups [rsp - 96], xmm0\n",
            "mov qword ptr [rsp + 312], 0\n",
            "xor r11d, r11d\n",
            "movaps xmm0, [rsp + 48]\n",
            "movaps xmm1, [rsp + 64]\n",
            "movaps xmm2, [rsp + 80]\n",
            "movaps xmm3, [rsp + 96]\n",
            "movaps xmm4, [rsp + 112]\n",
            "movaps xmm5, [rsp + 128]\n",
            "movaps xmm6, [rsp + 144]\n",
            "movaps xmm7, [rsp + 160]\n",
            "movaps xmm8, [rsp + 176]\n",
            "movaps xmm9, [rsp + 192]\n",
            "movaps xmm10, [rsp + 208]\n",
            "movaps xmm11, [rsp + 224]\n",
            "movaps xmm12, [rsp + 240]\n",
            "movaps xmm13, [rsp + 256]\n",
            "movaps xmm14, [rsp + 272]\n",
            "movaps xmm15, [rsp + 288]\n",
            arguments!(),
            "mov rsp, rbp\n",
            "pop rbp\n",
            ".cfi_def_cfa rsp, 136\n",
            ".cfi_restore rbp\n",
            $compare,
            "\n",
            // Jump instead of `ret`: there was no matching `call`, so this return and all later ones would be
            // mispredicted. A real `syscall` also leaves the resume address in rcx.
            "pop rcx\n",
            ".cfi_def_cfa_offset 128\n",
            ".cfi_register rip, rcx\n",
            "lea rsp, [rsp + 128]\n",
            ".cfi_def_cfa_offset 0\n",
            "jmp rcx\n",
            ".cfi_endproc\n",
            ".size ",
            $name,
            ", . - ",
            $name,
            "\n",
        )
    };
}

global_asm!(
    routine!("relive_site_4096", "cmp rax, -4096"),
    routine!("relive_site_4095", "cmp rax, -4095"),
    routine!("relive_site_4096_short", "cmp eax, -4096"),
    routine!("relive_site_copied", "mov edx, eax\ncmp eax, -4096"),
    routine!("relive_site_negated", "mov edx, eax\nneg edx"),
    routine!("relive_site_38", "cmp rax, -38"),
    handler = sym HANDLER,
);

global_asm!(routine!("relive_site_cancellable", ""), handler = sym CANCELLABLE_HANDLER);

unsafe extern "C" {
    fn relive_site_cancellable();
    fn relive_site_4096();
    fn relive_site_4095();
    fn relive_site_4096_short();
    fn relive_site_copied();
    fn relive_site_negated();
    fn relive_site_38();
    static relive_site_4096_call: [u8; CALL.len()];
    static relive_site_4095_call: [u8; CALL.len()];
    static relive_site_4096_short_call: [u8; CALL.len()];
    static relive_site_copied_call: [u8; CALL.len()];
    static relive_site_negated_call: [u8; CALL.len()];
    static relive_site_38_call: [u8; CALL.len()];
}

/// Handles a system call, or asks the routine to make it. Gets the number, the arguments, and a pointer to the resume
/// address for [`caller`].
pub type Handler = unsafe extern "C" fn(number: usize, arguments: *const [usize; 6], back: *const usize) -> Answer;

/// Gets the kernel's result of a system call that the routine made, and returns the program's result.
pub type ResultHandler = unsafe extern "C" fn(number: usize, arguments: *const [usize; 6], result: isize) -> isize;

/// A [`Handler`]'s decision. The routine receives the two fields in rax and rdx.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Answer {
    result: isize,
    made: Option<ResultHandler>,
}

impl Answer {
    /// The handler has completed the call with this result.
    pub const fn done(result: isize) -> Self {
        Self { result, made: None }
    }

    /// The routine is to make the system call and pass the result to the given function.
    pub const fn make(made: ResultHandler) -> Self {
        Self { result: 0, made: Some(made) }
    }
}

/// Whether `pc` is at, or just after, a `syscall` that a routine executes for a [`Handler`].
pub fn is_syscall(pc: usize) -> bool {
    let calls = [
        &raw const relive_site_4096_call,
        &raw const relive_site_4095_call,
        &raw const relive_site_4096_short_call,
        &raw const relive_site_copied_call,
        &raw const relive_site_negated_call,
        &raw const relive_site_38_call,
    ];
    calls.iter().any(|call| pc == call.addr() || pc == call.addr() + CALL.len()) || cancellable::is_syscall(pc)
}

/// An address in the code that made the system call: just after the site, or the site itself.
///
/// # Safety
/// `back` must be the argument of a [`Handler`] that is still running.
pub unsafe fn caller(back: *const usize) -> usize {
    // SAFETY: `back` points into the routine's frame. A stub with its own `ret` stores its site's address at that
    // offset.
    unsafe {
        let pc = back.read();
        if is_in_stub(pc) { ((pc - STUB_RET_OFFSET + STUB_SITE_OFFSET) as *const usize).read() } else { pc }
    }
}

#[repr(transparent)]
struct Target(AtomicPtr<()>);

static HANDLER: Target = Target(AtomicPtr::new(core::ptr::null_mut()));
static CANCELLABLE_HANDLER: Target = Target(AtomicPtr::new(core::ptr::null_mut()));

/// The functions that patched sites call.
#[derive(Clone, Copy, Debug)]
pub struct Handlers {
    /// For the site in glibc's cancellation stub. It must answer with [`Answer::done`].
    pub cancellable: Handler,
    /// For all other sites.
    pub ordinary: Handler,
}

impl Handlers {
    fn with_targets(self) -> [(&'static AtomicPtr<()>, *mut ()); 2] {
        [(&HANDLER.0, self.ordinary as *mut ()), (&CANCELLABLE_HANDLER.0, self.cancellable as *mut ())]
    }
}

/// Makes all sites call `handlers` from now on, also those that are patched later.
pub fn replace_handlers(handlers: Handlers) {
    for (target, handler) in handlers.with_targets() {
        target.store(handler, Ordering::Release);
    }
}

/// Patches the sites that `find` reports in the code at `start..end` to call `handlers`, unless the process has others
/// already. Returns their number, or 0 if the code cannot be patched.
///
/// # Safety
/// The range must be mapped code that no other thread is running.
pub unsafe fn redirect(start: usize, end: usize, handlers: Handlers, find: impl FnOnce(&[u8]) -> Sites) -> usize {
    // SAFETY: the caller guarantees mapped code.
    let code = || unsafe { core::slice::from_raw_parts(start as *const u8, end - start) };
    let sites = find(code());
    let count = sites.as_slice().len();
    if count == 0 {
        return 0;
    }
    for (target, handler) in handlers.with_targets() {
        let _ = target.compare_exchange(core::ptr::null_mut(), handler, Ordering::Release, Ordering::Relaxed);
    }
    let bytes = (count * STUB_BYTES).next_multiple_of(PAGE);
    let Some(stubs) = map_near(start, end, bytes) else { return 0 };
    let mut made = 0;
    // SAFETY: guaranteed by the caller; the code is writable while it is patched, and the stubs were just mapped.
    unsafe {
        if protect(start, end, true) != 0 {
            return 0;
        }
        for (index, site) in sites.as_slice().iter().enumerate() {
            let window = start + site.start()..start + site.back();
            if !taken::is_free(&window) {
                continue;
            }
            let stub = stubs + index * STUB_BYTES;
            let (back, routine) = match site.form {
                RETURNS => (stub + STUB_RET_OFFSET, AFTER[0].1),
                CANCELLABLE => (start + site.back(), relive_site_cancellable as _),
                form => (start + site.back(), AFTER.get(form).unwrap_or(&AFTER[0]).1),
            };
            if site.form == CANCELLABLE {
                cancellable::stub_found(code(), site.at);
            }
            write_stub(stub, &code()[site.start()..site.at], back, routine as usize, start + site.at);
            let mut jump = [0xE9, 0, 0, 0, 0];
            jump[1..].copy_from_slice(&distance(window.start + JUMP_BYTES, stub).to_le_bytes());
            core::ptr::copy_nonoverlapping(jump.as_ptr(), window.start as *mut u8, JUMP_BYTES);
            if site.form != RETURNS {
                taken::add_entry(window.end);
            }
            taken::take(window);
            made += 1;
        }
        protect(start, end, false);
        protect(stubs, stubs + bytes, false);
    }
    made
}

/// Overwrites the entry of the first function of each pair with a jump to the second. Returns `false`, with
/// nothing changed, if another patch has taken some of the bytes or the code cannot be made writable.
///
/// # Safety
/// The functions must be longer than the jump, have the signatures of their replacements, and lie in one code mapping.
/// No other thread may be running that mapping, and no branch may lead into the overwritten bytes.
pub unsafe fn divert(functions: &[(usize, usize)]) -> bool {
    /// `jmp [rip + 0]; address`
    const FAR_JUMP_BYTES: usize = 14;
    let entries = || functions.iter().map(|&(function, _)| function);
    let (Some(start), Some(last)) = (entries().min(), entries().max()) else { return true };
    if !entries().all(|function| taken::is_free(&(function..function + FAR_JUMP_BYTES))) {
        return false;
    }
    // SAFETY: guaranteed by the caller; the code is writable while it is patched.
    unsafe {
        let end = last + FAR_JUMP_BYTES;
        if protect(start, end, true) != 0 {
            return false;
        }
        for &(function, target) in functions {
            let mut jump = [0xFF, 0x25, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
            jump[6..].copy_from_slice(&target.to_le_bytes());
            core::ptr::copy_nonoverlapping(jump.as_ptr(), function as *mut u8, FAR_JUMP_BYTES);
            taken::take(function..function + FAR_JUMP_BYTES);
        }
        protect(start, end, false);
    }
    true
}

fn distance(from: usize, to: usize) -> i32 {
    (to as isize - from as isize) as i32
}

/// Whether an instruction at `from` can reach `to` with a 32-bit displacement.
pub(crate) fn reaches(from: usize, to: usize) -> bool {
    const FAR: usize = (1 << 31) - 64;
    from.abs_diff(to) < FAR
}

/// Writes a stub. `relocated` is the instruction before the `syscall` that the jump replaces, if any.
unsafe fn write_stub(address: usize, relocated: &[u8], back: usize, routine: usize, site: usize) {
    const LEA_BYTES: usize = 7;
    let mut whole = [0xCC; STUB_BYTES];
    whole[..relocated.len()].copy_from_slice(relocated);
    let (at, stub) = (address + relocated.len(), &mut whole[relocated.len()..]);
    stub[..3].copy_from_slice(&[0x48, 0x8D, 0x0D]);
    stub[3..7].copy_from_slice(&distance(at + LEA_BYTES, back).to_le_bytes());
    let jump = at + LEA_BYTES;
    // Prefer a direct jump: the race detector would count a load in a stub as an access by the program.
    if reaches(jump, routine) {
        stub[7] = 0xE9;
        stub[8..12].copy_from_slice(&distance(jump + JUMP_BYTES, routine).to_le_bytes());
    } else {
        stub[7..13].copy_from_slice(&[0xFF, 0x25, 0, 0, 0, 0]);
        stub[13..21].copy_from_slice(&routine.to_le_bytes());
    }
    if relocated.is_empty() {
        stub[STUB_RET_OFFSET] = RET;
        stub[STUB_SITE_OFFSET..].copy_from_slice(&site.to_le_bytes());
    }
    // SAFETY: the caller guarantees that the stub's memory is writable.
    unsafe { core::ptr::copy_nonoverlapping(whole.as_ptr(), address as *mut u8, STUB_BYTES) };
}

/// The start and end of each stub area outside [`STUB_AREA`].
// SAFETY: these are integers.
static OTHER_STUB_AREAS: Slots<[AtomicUsize; 2]> = unsafe { Slots::new() };
/// Under the old rules, further areas do not count as stubs.
const OLD_MAX_AREAS: usize = 64;
/// The end of the stubs above a program that is not position-independent. Those of breakpoints follow.
pub(crate) const LOW_STUBS_END: usize = 0x3FF0_0000;

/// Whether `pc` is in a stub, where a thread is just before or just after its patched instruction.
pub fn is_in_stub(pc: usize) -> bool {
    let holds =
        |[start, end]: &[AtomicUsize; 2]| pc < end.load(Ordering::Acquire) && start.load(Ordering::Relaxed) <= pc;
    STUB_AREA.contains(&pc) || OTHER_STUB_AREAS.iter().any(holds)
}

/// Maps `bytes` for stubs within jump range of the code at `start..end`: in the reserved area, or else at the first
/// free address below the code. A program that is not position-independent has only 4 MiB below it, so its stubs may
/// also lie far above it.
pub(crate) fn map_near(start: usize, end: usize, bytes: usize) -> Option<usize> {
    const STEP: usize = 64 * 1024;
    const REACH: usize = 1 << 30;
    static NEXT: AtomicUsize = AtomicUsize::new(STUB_AREA.start);
    if STUB_AREA.start >= end && STUB_AREA.end - start < 2 * REACH {
        let at = NEXT.fetch_add(bytes, Ordering::Relaxed);
        if at + bytes <= STUB_AREA.end && map_at(at, bytes) {
            return Some(at);
        }
    }
    let map_below = |top: usize| {
        let first = (top & !(STEP - 1)).checked_sub(bytes.next_multiple_of(STEP))?;
        let below = (0..REACH / STEP).map_while(|i| first.checked_sub(i * STEP));
        below.take_while(|&at| end.abs_diff(at) < REACH).find(|&at| map_at(at, bytes))
    };
    let found = match map_below(start) {
        None if end < LOW_STUBS_END && !old_rules::apply() => map_below(LOW_STUBS_END)?,
        found => found?,
    };
    if !old_rules::forbid(OTHER_STUB_AREAS.len() + 1, OLD_MAX_AREAS) {
        let [start, end] = OTHER_STUB_AREAS.add()?;
        start.store(found, Ordering::Relaxed);
        end.store(found + bytes, Ordering::Release);
    }
    Some(found)
}

fn map_at(at: usize, bytes: usize) -> bool {
    const FLAGS: usize = 2 | 0x20 | 0x10_0000;
    // SAFETY: `MAP_FIXED_NOREPLACE` never replaces an existing mapping.
    let found = unsafe { syscall6(number::MMAP, at, bytes, READ_WRITE, FLAGS, usize::MAX, 0) };
    if found > 0 && found as usize != at {
        // SAFETY: a kernel that takes the address as a hint put the mapping elsewhere, and nothing uses it yet.
        unsafe { relive_sys::linux::syscall::munmap(found as usize, bytes) };
    }
    found == at as isize
}

pub(crate) unsafe fn protect(start: usize, end: usize, writable: bool) -> isize {
    const READ_EXEC: usize = 5;
    const ALL: usize = 7;
    let start = start & !(PAGE - 1);
    // SAFETY: guaranteed by the caller.
    unsafe { syscall6(number::MPROTECT, start, end - start, if writable { ALL } else { READ_EXEC }, 0, 0, 0) }
}

#[cfg(test)]
mod tests;
