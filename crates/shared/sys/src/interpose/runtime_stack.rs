//! The runtime stack: a second stack for each thread, on which the runtime's own code runs.
//!
//! Code that runs on the program's stack leaves data below the program's frames, and that data differs between
//! recording and replay: a replay waits where the recording wrote the trace, and skips system calls that the recording
//! made. A program that reads such memory (an uninitialised variable, a garbage collector that scans stacks, struct
//! padding that is written out) would see the difference. So all code that differs between the two modes runs on the
//! runtime stack: the thread switches to it at the outermost entry into the runtime, and switches back on return.
//!
//! The switch leaves only the return address and the callee-saved registers on the program's stack
//! (`CallerRegisters`). A signal handler that interrupts the runtime sees them as the caller's registers, and
//! collectors find them, so no pointer of the program lives only on the runtime stack.
//!
//! ```text
//! program ─▶ interceptor ─▶ OUTER = rsp, rsp = TOP ─▶ body ─▶ rsp = OUTER, OUTER = 0 ─▶ clear registers ─▶ program
//! ```
//!
//! Caller-saved registers are cleared on return. They would hold the runtime's leftovers, which the dynamic linker's
//! lazy binding spills to the program's stack.
//!
//! A program's signal handler that interrupts the runtime runs on the program's stack, below the point of the switch
//! ([`crate::trampoline!`] with `signal`), because it may inspect its stack address or need much stack. Interceptors
//! that the handler calls use the runtime stack below the interrupted frames, or a further stack if little is left
//! ([`ensure_headroom`]). A `longjmp` out of the handler releases that space ([`restore_after_longjmp`]).
//!
//! A runtime stack is aligned to its size, so a stack pointer shows whether it lies inside. It is at a lower address
//! than all of the program's stacks, where a callee's frame is expected. A thread without one, as under `--order-only`,
//! never switches and pays one comparison.

use crate::abi::tls;
use crate::linux::constants::PAGE;
use crate::linux::syscall;

/// Size and alignment of a runtime stack. Only the pages in use are touched.
pub const BYTES: usize = 256 << 10;

/// Maps a runtime stack and returns its upper end, or `None` if `mmap` fails.
pub fn allocate() -> Option<usize> {
    let start = usize::try_from(syscall::mmap(2 * BYTES, syscall::MAP_PRIVATE_ANONYMOUS, -1, 0)).ok()?;
    Some(start.next_multiple_of(BYTES) + BYTES)
}

/// Makes the stack that ends at `top` the calling thread's runtime stack.
///
/// # Safety
/// Nothing else may use that stack while the thread lives.
pub unsafe fn install(top: usize) {
    tls::mark();
    tls::set::<{ tls::TOP }>(top);
}

/// Whether the calling thread has a runtime stack.
pub fn is_installed() -> bool {
    tls::get::<{ tls::TOP }>() != 0
}

/// Whether `address` is in the runtime stack that `top` belongs to. `top` may have been lowered for a signal handler.
pub fn contains(top: usize, address: usize) -> bool {
    top != 0 && (top - 1) ^ address < BYTES
}

/// Whether `address` is in the calling thread's runtime stack.
pub fn is_own(address: usize) -> bool {
    contains(tls::get::<{ tls::TOP }>(), address)
}

/// The stack pointer at which the calling thread left the program's stack; `None` if it is not on the runtime stack.
pub fn program_stack_pointer() -> Option<usize> {
    Some(tls::get::<{ tls::OUTER }>()).filter(|&outer| outer != 0)
}

/// The return address of the frame in which the calling thread left the program's stack.
pub fn program_return_address() -> Option<usize> {
    // SAFETY: the thread has left that stack below a saved frame pointer and a return address, and the frame still exists.
    program_stack_pointer().map(|left| unsafe { (left as *const usize).add(1).read_unaligned() })
}

/// Whether the range is certainly readable and writable: it lies on the runtime stack, or in the page where the thread
/// left the program's stack. Most masks and lengths that system calls point to do, which saves the two extra system
/// calls of a checked access.
pub fn is_known_accessible(address: usize, bytes: usize) -> bool {
    let (ends, top) = ([address, address.saturating_add(bytes)], tls::get::<{ tls::TOP }>());
    ends.iter().all(|&end| contains(top, end))
        || program_stack_pointer().is_some_and(|left| ends.iter().all(|end| end / PAGE == left / PAGE))
}

/// For a thread whose stack pointer `pointer` is on the runtime stack: the current top of that stack, and the stack
/// pointer at which the thread left the program's stack.
pub fn bounds(pointer: usize) -> Option<[usize; 2]> {
    let top = tls::get::<{ tls::TOP }>();
    program_stack_pointer().filter(|_| pointer < top && contains(top, pointer)).map(|left| [top, left])
}

/// Makes sure, before a program's signal handler runs, that enough runtime stack is left for the interceptors it calls.
///
/// The kernel pushes a frame on the runtime stack for each signal that interrupts the runtime, and handlers may nest
/// without limit. If less than 64 KiB is left, the thread moves to a further stack, which the lowest word of the
/// current one points to from then on. The handler's return, or [`restore_after_longjmp`], goes back to the previous
/// stack.
pub fn ensure_headroom() {
    const MIN_FREE_BYTES: usize = 64 << 10;
    let top = tls::get::<{ tls::TOP }>();
    if top == 0 {
        return;
    }
    let start = (top - 1) & !(BYTES - 1);
    if top - start >= MIN_FREE_BYTES {
        return;
    }
    let next = start as *mut usize;
    // SAFETY: this is the lowest word of the thread's own runtime stack, which no frame reaches.
    unsafe {
        if next.read() == 0 {
            next.write(allocate().unwrap_or(0));
        }
        if next.read() != 0 {
            install(next.read());
        }
    }
}

/// Call when the thread jumps out of a signal handler to the program's stack. Marks the runtime stack as unused and
/// restores `top`, its upper end from before the handler.
pub fn restore_after_longjmp(top: usize) {
    tls::set::<{ tls::OUTER }>(0);
    tls::set::<{ tls::TOP }>(top);
}

/// Runs `call` with the end of a free part of the program's stack, for a callback that the runtime makes from the
/// runtime stack. Interceptors that the callback reaches use the runtime stack below `in_use`, the lowest address in
/// use there. Without a runtime stack, `call` gets 0.
pub fn call_back<R>(in_use: usize, call: impl FnOnce(usize) -> R) -> R {
    /// More than the red zone, a `CallerRegisters` and the frame of `call`.
    const GAP_BYTES: usize = 1024;
    let Some(outer) = program_stack_pointer() else { return call(0) };
    let top = tls::get::<{ tls::TOP }>();
    tls::set::<{ tls::TOP }>((in_use - GAP_BYTES) & !63);
    tls::set::<{ tls::OUTER }>(0);
    let result = call(outer - GAP_BYTES);
    tls::set::<{ tls::OUTER }>(outer);
    tls::set::<{ tls::TOP }>(top);
    result
}

/// Assembly that stores the callee-saved registers of `CallerRegisters` below rsp before a stack switch. They lie in
/// the red zone, so signal frames do not overwrite them.
#[macro_export]
macro_rules! save_callee_saved {
    () => {
        "mov [rsp - 8], rbx
         mov [rsp - 16], r12
         mov [rsp - 24], r13
         mov [rsp - 32], r14
         mov [rsp - 40], r15"
    };
}

/// A function to run on the runtime stack. It takes up to five words and returns up to two.
pub type Body<R> = unsafe extern "C" fn(usize, usize, usize, usize, usize) -> R;

/// Calls `body` on the runtime stack, or on the current stack if the thread has none or is on it already.
///
/// # Safety
/// As for `body`, which must return, unwind, or end the thread or the process. `R` must fit in two registers.
#[unsafe(naked)]
pub unsafe extern "C" fn run<R>(_body: Body<R>, _: usize, _: usize, _: usize, _: usize, _: usize) -> R {
    core::arch::naked_asm!(
        ".cfi_startproc",
        "mov r11, rdi",
        "mov rdi, rsi",
        "mov rsi, rdx",
        "mov rdx, rcx",
        "mov rcx, r8",
        "mov r8, r9",
        "jmp {through}",
        ".cfi_endproc",
        through = sym through,
    )
}

/// Like [`run`], for a closure.
///
/// # Panics
/// Never: the closure has always run by the time its result is taken.
pub fn with<R>(operation: impl FnOnce() -> R) -> R {
    struct Both<F, R>(Option<F>, Option<R>);
    unsafe extern "C" fn body<F: FnOnce() -> R, R>(both: usize, _: usize, _: usize, _: usize, _: usize) -> usize {
        // SAFETY: the argument is the address of the local passed below, which outlives this call.
        let both = unsafe { &mut *(both as *mut Both<F, R>) };
        both.1 = both.0.take().map(|operation| operation());
        0
    }
    fn body_for<F: FnOnce() -> R, R>(_: &Both<F, R>) -> Body<usize> {
        body::<F, R>
    }
    let mut both = Both(Some(operation), None);
    let body = body_for(&both);
    // SAFETY: `body` is a Rust function that could only unwind by a panic, and panics never unwind in the runtime.
    unsafe { run(body, (&raw mut both).addr(), 0, 0, 0, 0) };
    both.1.expect("the closure did not run on the runtime stack")
}

/// Runs a rare `operation` that needs several kilobytes of stack. A thread without a runtime stack may not have them,
/// so it gets a temporary stack, or skips the operation if there is no memory for one.
pub fn with_room<F: FnMut()>(mut operation: F) {
    extern "C" fn body<F: FnMut()>(operation: &mut F) {
        operation();
    }
    if program_stack_pointer().is_some() {
        return operation();
    }
    let Ok(start) = usize::try_from(syscall::mmap(BYTES, syscall::MAP_PRIVATE_ANONYMOUS, -1, 0)) else { return };
    // SAFETY: the fresh mapping is an aligned stack, `body` preserves r12, and nothing uses the mapping afterwards.
    unsafe {
        core::arch::asm!(
            "mov r12, rsp", "mov rsp, {top}", "call {body}", "mov rsp, r12",
            top = in(reg) start + BYTES, body = sym body::<F>, in("rdi") &raw mut operation, out("r12") _, clobber_abi("C"),
        );
        syscall::munmap(start, BYTES);
    }
}

/// Assembly that zeroes the caller-saved registers, except rax and rdx, which hold the result.
macro_rules! clear_caller_saved {
    () => {
        "xor ecx, ecx
         xor esi, esi
         xor edi, edi
         xor r8d, r8d
         xor r9d, r9d
         xor r10d, r10d
         xor r11d, r11d
         pxor xmm0, xmm0
         pxor xmm1, xmm1
         pxor xmm2, xmm2
         pxor xmm3, xmm3
         pxor xmm4, xmm4
         pxor xmm5, xmm5
         pxor xmm6, xmm6
         pxor xmm7, xmm7
         pxor xmm8, xmm8
         pxor xmm9, xmm9
         pxor xmm10, xmm10
         pxor xmm11, xmm11
         pxor xmm12, xmm12
         pxor xmm13, xmm13
         pxor xmm14, xmm14
         pxor xmm15, xmm15"
    };
}

/// Assembly that switches back to the program's stack, which rbp points into.
macro_rules! leave_runtime_stack {
    () => {
        "mov rsp, rbp
         mov r10, [rip + relive_tls_slot@gottpoff]
         mov qword ptr fs:[r10 + {outer}], 0"
    };
}

/// Calls the function in r11 with the argument registers unchanged. Switches to the runtime stack if the thread has one
/// and is not on it; in that case the caller-saved registers other than rax and rdx are zero afterwards. Clobbers r10
/// and rax.
///
/// # Safety
/// Only for assembly in this module, in [`crate::interpose::trampoline`] and in the fronts.
#[unsafe(naked)]
pub unsafe extern "C-unwind" fn through() {
    core::arch::naked_asm!(
        ".cfi_startproc",
        "push rbp",
        ".cfi_def_cfa_offset 16",
        ".cfi_offset rbp, -16",
        "mov rbp, rsp",
        ".cfi_def_cfa_register rbp",
        "mov r10, [rip + relive_tls_slot@gottpoff]",
        "mov rax, fs:[r10 + {top}]",
        "test rax, rax",
        "jz 2f",
        "cmp qword ptr fs:[r10 + {outer}], 0",
        "jne 2f",
        crate::save_callee_saved!(),
        // A signal between these two instructions finds the thread on the program's stack, with the runtime stack
        // marked as in use.
        "mov fs:[r10 + {outer}], rsp",
        "mov rsp, rax",
        "xor eax, eax",
        "call r11",
        leave_runtime_stack!(),
        clear_caller_saved!(),
        "pop rbp",
        ".cfi_remember_state",
        ".cfi_def_cfa rsp, 8",
        "ret",
        ".cfi_restore_state",
        "2:",
        "xor eax, eax",
        "call r11",
        "pop rbp",
        ".cfi_def_cfa rsp, 8",
        "ret",
        ".cfi_endproc",
        top = const tls::TOP,
        outer = const tls::OUTER,
    )
}

/// The epilogue of an interceptor that switched stacks itself. The two arguments are instructions to run before and
/// after the switch back.
macro_rules! back {
    ($before:literal, $after:literal) => {
        core::arch::naked_asm!(
            ".cfi_startproc",
            ".cfi_def_cfa rbp, 16",
            ".cfi_offset rbp, -16",
            $before,
            leave_runtime_stack!(),
            clear_caller_saved!(),
            $after,
            "xor edx, edx",
            "pop rbp",
            ".cfi_def_cfa rsp, 8",
            "ret",
            ".cfi_endproc",
            outer = const tls::OUTER,
        )
    };
}

/// The epilogue of a [`crate::front!`] interceptor with a one-word result: switches back to the program's stack, where
/// the interceptor's frame is, and returns.
///
/// # Safety
/// As for [`through`].
#[unsafe(naked)]
pub unsafe extern "C" fn back() {
    back!("", "")
}

/// Like [`back()`], for a floating-point result.
///
/// # Safety
/// As for [`through`].
#[unsafe(naked)]
pub unsafe extern "C" fn back_with_number() {
    back!("movq rax, xmm0", "movq xmm0, rax\nxor eax, eax")
}

/// Like [`back()`], for the slow path of an interceptor that also has a fast path. Both paths end in [`end_fast_path`].
///
/// # Safety
/// As for [`through`].
#[unsafe(naked)]
pub unsafe extern "C" fn back_from_slow_path() {
    core::arch::naked_asm!(
        ".cfi_startproc",
        ".cfi_def_cfa rbp, 16",
        ".cfi_offset rbp, -16",
        leave_runtime_stack!(),
        "pop rbp",
        ".cfi_def_cfa rsp, 8",
        "jmp {end_fast_path}",
        ".cfi_endproc",
        end_fast_path = sym end_fast_path,
        outer = const tls::OUTER,
    )
}

/// The common epilogue of an interceptor with a thread-cache fast path and a one-word result.
///
/// The fast path runs on the program's stack, because it makes no calls and behaves the same in a replay. Under the
/// race detector the slow path runs instead. So both paths end here, and clear the registers and the 64 bytes of stack
/// that the fast path may use.
///
/// # Safety
/// As for [`through`].
#[unsafe(naked)]
pub unsafe extern "C" fn end_fast_path() {
    core::arch::naked_asm!(
        ".cfi_startproc",
        clear_caller_saved!(),
        "movups [rsp - 16], xmm0",
        "movups [rsp - 32], xmm0",
        "movups [rsp - 48], xmm0",
        "movups [rsp - 64], xmm0",
        "xor edx, edx",
        "ret",
        ".cfi_endproc",
    )
}

/// Zeroes the caller-saved registers and `BYTES` bytes below the caller's frame. Used after the runtime has run on the
/// program's stack because the thread had no runtime stack yet.
///
/// # Safety
/// The stack must extend that far.
#[unsafe(naked)]
pub unsafe extern "C" fn wipe<const BYTES: usize>() {
    core::arch::naked_asm!(
        ".cfi_startproc",
        "lea rdi, [rsp - {bytes}]",
        "mov ecx, {bytes} / 8",
        "xor eax, eax",
        "cld",
        "rep stosq",
        clear_caller_saved!(),
        "xor edx, edx",
        "ret",
        ".cfi_endproc",
        bytes = const BYTES,
    )
}

#[cfg(test)]
mod tests {
    use super::{BYTES, allocate, install, is_installed, program_stack_pointer, restore_after_longjmp, run, with};

    #[repr(C)]
    struct Seen {
        at: usize,
        sum: usize,
    }

    unsafe extern "C" fn probe(one: usize, two: usize, three: usize, four: usize, five: usize) -> Seen {
        let here = 0u8;
        Seen { at: core::ptr::from_ref(&here).addr(), sum: one + 2 * two + 3 * three + 4 * four + 5 * five }
    }

    fn call() -> Seen {
        // SAFETY: the function returns normally.
        unsafe { run(probe, 1, 2, 3, 4, 5) }
    }

    #[test]
    fn a_body_runs_on_the_runtime_stack_once_installed() {
        let here = 0u8;
        let here = core::ptr::from_ref(&here).addr();
        let Seen { at, sum } = call();
        assert!(at < here && here - at < BYTES && sum == 55);
        let top = allocate().expect("memory");
        // SAFETY: the stack is freshly allocated.
        unsafe { install(top) };
        let on_runtime_stack = |at: usize| (top - BYTES..top).contains(&at);
        let Seen { at, sum } = call();
        assert!(on_runtime_stack(at) && sum == 55);
        assert_eq!(program_stack_pointer(), None);
        // A thread that is already on the runtime stack does not switch again.
        let (outer, inner) = with(|| (program_stack_pointer(), call().at));
        assert!(
            outer.is_some_and(|outer| outer < here && here - outer < BYTES)
                && on_runtime_stack(inner)
                && inner < top - 16
        );
        assert!(is_installed());
        restore_after_longjmp(0);
        assert!(!is_installed());
        assert!(!on_runtime_stack(call().at));
    }

    #[test]
    fn the_result_of_a_closure_is_returned() {
        let text = String::from("a");
        assert_eq!(with(move || text + "b"), "ab");
    }
}
