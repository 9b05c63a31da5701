//! The context switch between the code cache and the translator, in assembly.
//!
//! Code in the cache jumps to `relive_dbi_leave` to call the dispatcher. That stub switches to the translator stack and
//! saves all of the program's registers, including the vector registers, because the dispatcher is ordinary compiled
//! code. It then restores them and jumps to the spill area's `target`. Light clean calls skip the vector registers. The
//! x87 state is saved for the debugger; the translator does not use it.
//!
//! `relive_dbi_go` enters the cache with the spill area's context and the current vector registers. `relive_dbi_call`
//! calls a translated function with the C calling convention. That function returns to `relive_dbi_returned`, which
//! runs natively and so ends translation.

pub(crate) mod kernel_boundary;

use crate::routine::{CLEAN_CALL_GENERAL, CLEAN_CALL_LIGHT, CLEAN_CALL_SSE};
use crate::spill_area::{Area, BLOCKED, CONTEXT, EXIT, LEAVE, MASK, SERVE, STACK, TARGET, VECTOR_MASK, VECTORS};
use core::arch::{asm, global_asm};
use relive_sys::linux::constants::ARCH_SET_GS;
use relive_sys::linux::syscall::number::ARCH_PRCTL;
use relive_sys::linux::syscall::syscall6;

/// The `xsave` components to save: x87, SSE, AVX and the three of AVX-512.
const VECTOR_STATE: u32 = 0xE7;
/// Set in the mask if the processor has `xsaveopt`, which skips components that are in their initial state or unchanged
/// since they were last restored from the same buffer. No processor has a component with this bit number.
const OPTIMIZED: u32 = 1 << 31;

global_asm!(
    ".pushsection .text.relive_dbi,\"ax\",@progbits",
    ".balign 16",
    ".globl relive_dbi_leave",
    ".hidden relive_dbi_leave",
    "relive_dbi_leave:",
    "mov gs:[{context} + 32], rsp",
    "mov rsp, gs:[{stack}]",
    "pushfq",
    "pop qword ptr gs:[{context} + 128]",
    "cld",
    // The translator makes unaligned accesses, so clear the AC (alignment check) flag if the program set it.
    "test byte ptr gs:[{context} + 130], 4",
    "jz 3f",
    "push 0x202",
    "popfq",
    "3:",
    "mov gs:[{context}], rax",
    "mov gs:[{context} + 8], rcx",
    "mov gs:[{context} + 16], rdx",
    "mov gs:[{context} + 24], rbx",
    "mov gs:[{context} + 40], rbp",
    "mov gs:[{context} + 48], rsi",
    "mov gs:[{context} + 56], rdi",
    "mov gs:[{context} + 64], r8",
    "mov gs:[{context} + 72], r9",
    "mov gs:[{context} + 80], r10",
    "mov gs:[{context} + 88], r11",
    "mov gs:[{context} + 96], r12",
    "mov gs:[{context} + 104], r13",
    "mov gs:[{context} + 112], r14",
    "mov gs:[{context} + 120], r15",
    "cmp dword ptr gs:[{exit}], {plainly}",
    "je 4f",
    "cmp dword ptr gs:[{exit}], {sse}",
    "je 7f",
    "cmp dword ptr gs:[{exit}], {general}",
    "je 4f",
    "mov eax, gs:[{mask}]",
    "xor edx, edx",
    "test eax, {optimized}",
    "jz 5f",
    "xsaveopt64 gs:[{vectors}]",
    "jmp 6f",
    "5:",
    "xsave64 gs:[{vectors}]",
    "6:",
    "mov rdi, gs:[0]",
    "call qword ptr gs:[{serve}]",
    "mov eax, gs:[{mask}]",
    "xor edx, edx",
    "xrstor64 gs:[{vectors}]",
    ".globl relive_dbi_load",
    ".hidden relive_dbi_load",
    "relive_dbi_load:",
    "push qword ptr gs:[{context} + 128]",
    "popfq",
    // Entry for after a function call, where the flags are dead. Restoring them takes longer than restoring all
    // registers.
    ".globl relive_dbi_load_unflagged",
    ".hidden relive_dbi_load_unflagged",
    "relive_dbi_load_unflagged:",
    "mov rsp, gs:[{context} + 32]",
    // From here on a signal can be delivered to the program's handler (see `kernel_boundary`). The flags are either the
    // program's or dead.
    ".globl relive_dbi_open",
    ".hidden relive_dbi_open",
    "relive_dbi_open:",
    "mov rcx, gs:[{blocked}]",
    "jrcxz 2f",
    "mov qword ptr gs:[{blocked}], 0",
    "mov edi, 2",
    "mov rsi, gs:[0]",
    "lea rsi, [rsi + {signal_mask}]",
    "mov edx, 0",
    "mov r10d, 8",
    "mov eax, 14",
    "syscall",
    "2:",
    "mov rax, gs:[{context}]",
    "mov rcx, gs:[{context} + 8]",
    "mov rdx, gs:[{context} + 16]",
    "mov rbx, gs:[{context} + 24]",
    "mov rbp, gs:[{context} + 40]",
    "mov rsi, gs:[{context} + 48]",
    "mov rdi, gs:[{context} + 56]",
    "mov r8, gs:[{context} + 64]",
    "mov r9, gs:[{context} + 72]",
    "mov r10, gs:[{context} + 80]",
    "mov r11, gs:[{context} + 88]",
    "mov r12, gs:[{context} + 96]",
    "mov r13, gs:[{context} + 104]",
    "mov r14, gs:[{context} + 112]",
    "mov r15, gs:[{context} + 120]",
    "jmp qword ptr gs:[{target}]",
    ".globl relive_dbi_open_end",
    ".hidden relive_dbi_open_end",
    "relive_dbi_open_end:",
    // The translator and its tools are compiled for SSE2, which leaves the rest of the vector state alone. The `xsave`
    // image must not be used for this, because `xsaveopt` relies on its contents.
    "7:",
    "sub rsp, 256",
    ".irp n, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15",
    r"movups [rsp + 16 * \n], xmm\n",
    ".endr",
    "mov rdi, gs:[0]",
    "call qword ptr gs:[{serve}]",
    ".irp n, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15",
    r"movups xmm\n, [rsp + 16 * \n]",
    ".endr",
    // A routine may change the arithmetic flags, so `popf` is needed only for the direction and alignment check flags.
    "8:",
    "test dword ptr gs:[{context} + 128], 0x40400",
    "jz relive_dbi_load_unflagged",
    "jmp relive_dbi_load",
    "4:",
    "mov rdi, gs:[0]",
    "call qword ptr gs:[{serve}]",
    "jmp 8b",
    ".balign 16",
    ".globl relive_dbi_go",
    ".hidden relive_dbi_go",
    "relive_dbi_go:",
    "mov rsp, gs:[{stack}]",
    "jmp relive_dbi_load",
    ".balign 16",
    ".globl relive_dbi_call",
    ".hidden relive_dbi_call",
    "relive_dbi_call:",
    ".cfi_startproc",
    "push rbx",
    ".cfi_adjust_cfa_offset 8",
    ".cfi_rel_offset rbx, 0",
    "push rbp",
    ".cfi_adjust_cfa_offset 8",
    ".cfi_rel_offset rbp, 0",
    "push r12",
    ".cfi_adjust_cfa_offset 8",
    ".cfi_rel_offset r12, 0",
    "push r13",
    ".cfi_adjust_cfa_offset 8",
    ".cfi_rel_offset r13, 0",
    "push r14",
    ".cfi_adjust_cfa_offset 8",
    ".cfi_rel_offset r14, 0",
    "push r15",
    ".cfi_adjust_cfa_offset 8",
    ".cfi_rel_offset r15, 0",
    "sub rsp, 8",
    ".cfi_adjust_cfa_offset 8",
    "mov rax, rdi",
    "mov rdi, [rax]",
    "mov rsi, [rax + 8]",
    "mov rdx, [rax + 16]",
    "mov rcx, [rax + 24]",
    "mov r8, [rax + 32]",
    "mov r9, [rax + 40]",
    // An unwinder that leaves the called function arrives here with the return address already popped. After six pushes
    // and eight more bytes the stack is aligned, and the next push stands in for that of `call`.
    "lea rax, [rip + relive_dbi_returned]",
    "push rax",
    "mov eax, 0",
    "jmp qword ptr gs:[{target}]",
    ".globl relive_dbi_returned",
    ".hidden relive_dbi_returned",
    "relive_dbi_returned:",
    "add rsp, 8",
    ".cfi_adjust_cfa_offset -8",
    "pop r15",
    ".cfi_adjust_cfa_offset -8",
    ".cfi_restore r15",
    "pop r14",
    ".cfi_adjust_cfa_offset -8",
    ".cfi_restore r14",
    "pop r13",
    ".cfi_adjust_cfa_offset -8",
    ".cfi_restore r13",
    "pop r12",
    ".cfi_adjust_cfa_offset -8",
    ".cfi_restore r12",
    "pop rbp",
    ".cfi_adjust_cfa_offset -8",
    ".cfi_restore rbp",
    "pop rbx",
    ".cfi_adjust_cfa_offset -8",
    ".cfi_restore rbx",
    "ret",
    ".cfi_endproc",
    ".popsection",
    context = const CONTEXT,
    stack = const STACK,
    mask = const VECTOR_MASK,
    vectors = const VECTORS,
    optimized = const OPTIMIZED,
    serve = const SERVE,
    exit = const EXIT,
    plainly = const CLEAN_CALL_LIGHT as i32,
    general = const CLEAN_CALL_GENERAL as i32,
    sse = const CLEAN_CALL_SSE as i32,
    target = const TARGET,
    blocked = const BLOCKED,
    signal_mask = const MASK,
);

const _: () = assert!(LEAVE == 8, "the first word of the area is its own address");

unsafe extern "C" {
    fn relive_dbi_leave();
    fn relive_dbi_go() -> !;
    fn relive_dbi_call(arguments: *const [u64; 6]) -> u64;
    fn relive_dbi_returned();
}

/// The address to which code in the cache jumps to call the dispatcher.
pub(crate) fn leave() -> usize {
    relive_dbi_leave as *const () as usize
}

/// The return address of functions that are called through [`call`].
pub(crate) fn returned() -> u64 {
    relive_dbi_returned as *const () as u64
}

/// Loads the context from this thread's spill area and jumps to the area's target.
///
/// # Safety
/// This thread's spill area is attached and fully initialised.
pub(crate) unsafe fn go() -> ! {
    // SAFETY: guaranteed by the caller.
    unsafe { relive_dbi_go() }
}

/// Calls the function at the spill area's target.
///
/// # Safety
/// The requirements of [`go`] and those of the called function apply.
pub(crate) unsafe fn call(arguments: &[u64; 6]) -> u64 {
    // SAFETY: guaranteed by the caller.
    unsafe { relive_dbi_call(arguments) }
}

/// Sets this thread's gs base to `area`. Returns `false` if `arch_prctl` fails.
pub(crate) fn attach(area: *mut Area) -> bool {
    // SAFETY: programs for x86-64 Linux do not use gs.
    unsafe { syscall6(ARCH_PRCTL, ARCH_SET_GS, area.addr(), 0, 0, 0, 0) == 0 }
}

/// Returns this thread's spill area.
///
/// # Safety
/// The thread has a spill area attached.
pub(crate) unsafe fn area() -> *mut Area {
    let area;
    // SAFETY: the first word of an area is its address.
    unsafe { asm!("mov {}, gs:[0]", out(reg) area, options(nostack, readonly, preserves_flags)) };
    area
}

/// Returns the `xsave` mask for the vector state of this machine, or `None` if `xsave` is unavailable.
pub(crate) fn vector_mask() -> Option<u32> {
    /// CPUID bit: the kernel has enabled `xsave`.
    const OSXSAVE: u32 = 1 << 27;
    if core::arch::x86_64::__cpuid(1).ecx & OSXSAVE == 0 {
        return None;
    }
    let low: u32;
    // SAFETY: `OSXSAVE` is set, so `xgetbv` is available.
    unsafe { asm!("xgetbv", in("ecx") 0, out("eax") low, out("edx") _, options(nomem, nostack, preserves_flags)) };
    let optimized = core::arch::x86_64::__cpuid_count(0xD, 1).eax & 1 != 0;
    Some(low & VECTOR_STATE | if optimized { OPTIMIZED } else { 0 })
}
