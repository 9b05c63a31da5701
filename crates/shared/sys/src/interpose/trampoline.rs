//! The assembly entry points of interceptors: [`crate::front!`], [`crate::detour!`], and [`crate::trampoline!`] for
//! real functions that may unwind, by cancellation, `pthread_exit` or a C++ exception.
//!
//! Unwinding through a Rust `extern "C"` frame is undefined, so no Rust frame is on the stack during such a call. A
//! trampoline has call frame information and a personality routine without language-specific data. When the unwinder
//! removes its frame, [`Frame::unwound`] is called and unwinding continues.
//!
//! ```text
//! program ─▶ trampoline ─▶ before(frame)    Rust: returns the function to call, or 0
//!                       ─▶ real(args)       from the trampoline's own frame
//!                       ─▶ after(frame)     Rust: returns the result
//! ```
//!
//! The personality routine finds the frame in a per-thread list, because the context that it gets is private to
//! whichever unwinder the program uses.

mod unwinding;

use super::runtime_stack;
use crate::abi::tls;
pub use unwinding::{FORCED, INTERRUPTED_FRAMES, personality, signal_personality};

/// The stack frame of a trampoline, shared between `before`, the assembly and `after`.
#[derive(Debug)]
#[repr(C)]
pub struct Frame {
    /// The arguments that are passed in registers, which `before` may change.
    pub args: [usize; 6],
    /// The real function's result, or the value that `before` stored to skip it. During unwinding it holds the
    /// unwinder's actions, see [`FORCED`].
    pub result: usize,
    /// Return address into the caller.
    pub pc: usize,
    /// Called with this frame when it is unwound, if set. Set by [`Frame::watch`].
    pub unwound: Option<unsafe extern "C" fn(*mut Frame)>,
    previous: *mut Frame,
    /// For the interceptor's own use.
    pub scratch: [usize; 4],
}

/// Bytes that a `signal` trampoline reserves, two words above its frame, for a synthesised signal context.
pub const SYNTHESISED_CONTEXT_BYTES: usize = 1104;

/// Bytes of a [`Frame`] in the assembly below.
const FRAME_BYTES: usize = 112;
const _: () = assert!(size_of::<Frame>() == FRAME_BYTES);

impl Frame {
    /// Asks for `unwound` to be called if this frame is unwound before [`Frame::unwatch`].
    pub fn watch(&mut self, unwound: unsafe extern "C" fn(*mut Frame)) {
        let this = core::ptr::from_mut(self);
        let mut top = tls::get::<{ tls::FRAMES }>() as *mut Frame;
        while !top.is_null() && top <= this {
            // A frame at or below this one was abandoned by `longjmp`.
            // SAFETY: the memory is this thread's stack, and is only read to follow the list.
            top = unsafe { (*top).previous };
        }
        self.previous = top;
        self.unwound = Some(unwound);
        tls::set::<{ tls::FRAMES }>(this as usize);
    }

    /// The next outer watched frame on the same stack, or null.
    pub fn previous(&self) -> *mut Frame {
        self.previous
    }

    /// Ends [`Frame::watch`].
    pub fn unwatch(&mut self) {
        if self.unwound.take().is_some() {
            tls::set::<{ tls::FRAMES }>(self.previous as usize);
        }
    }
}

/// The call site of the calling thread's innermost watched interceptor. Returns 0 if there is none within 16 KiB of
/// stack, since a more distant one means that a callback is running.
pub fn caller() -> usize {
    const NEAR_BYTES: usize = 16 << 10;
    let here = 0u8;
    // On the runtime stack, measure from where the thread left the program's stack.
    let here = runtime_stack::program_stack_pointer().unwrap_or(core::ptr::from_ref(&here).addr());
    let top = tls::get::<{ tls::FRAMES }>() as *const Frame;
    let near = (here..here + NEAR_BYTES).contains(&top.addr());
    // SAFETY: the frame lies in the part of the stack that the runtime and its callers use. A frame that `longjmp`
    // abandoned is still readable stack memory, though its value may be wrong.
    if near { unsafe { (*top).pc } } else { 0 }
}

/// Defines an exported interceptor that runs `before`, perhaps the real function, then `after`.
///
/// Both are `unsafe extern "C" fn(*mut Frame) -> usize` and run on the runtime stack ([`runtime_stack`]). `before`
/// returns the address to call with the frame's arguments, or 0. `after` returns the result. With `runtime_stack` the real
/// function runs on the runtime stack too, and must not call program code.
///
/// `signal` defines a signal handler. If the signal interrupted the runtime stack, the handler returns to the program's
/// stack, or stays on the program's `sigaltstack`. The last three words of [`Frame::scratch`] hold whether that was the
/// case, and the previous values of the TLS words `TOP` and `OUTER`.
#[macro_export]
macro_rules! trampoline {
    ($(#[$doc:meta])* private $name:ident, $before:path, $after:path) => {
        $(#[$doc])*
        #[unsafe(naked)]
        unsafe extern "C-unwind" fn $name() {
            $crate::trampoline!(@usual "call r11", $before, $after)
        }
    };
    ($(#[$doc:meta])* private runtime_stack $name:ident, $before:path, $after:path) => {
        $(#[$doc])*
        #[unsafe(naked)]
        unsafe extern "C-unwind" fn $name() {
            $crate::trampoline!(@usual "call {through}", $before, $after)
        }
    };
    ($(#[$doc:meta])* signal $name:ident, $before:path, $after:path) => {
        $(#[$doc])*
        #[unsafe(naked)]
        unsafe extern "C-unwind" fn $name() {
            // Marked as a signal frame, because gdb lets no other frame lie below its callee's.
            $crate::trampoline!(@body ".cfi_startproc\n.cfi_signal_frame", signal_personality, $before, $after,
                // The stack pointer shows whether the thread was on the runtime stack; on a `sigaltstack` the
                // interrupted one does. While `OUTER` is 0 the thread has not left the program's stack. The frame
                // pointer leads to the kernel's frame, but must itself point into the program's stack, because the
                // handler saves it. The other callee-saved registers get the program's values, as natively, for a
                // collector that scans the handler's frames. The kernel restores the runtime's values.
                "mov r11, [rip + relive_tls_slot@gottpoff]
                 mov r10, fs:[r11 + {top}]
                 mov r9, fs:[r11 + {outer}]
                 test r10, r10
                 jz 4f
                 test r9, r9
                 jz 4f
                 lea rax, [r10 - 1]
                 xor rax, rsp
                 cmp rax, {bytes}
                 jae 6f
                 lea rsp, [r9 - 256 - {shown}]
                 lea rax, [rbp - 64]
                 jmp 7f
                 6:
                 mov rax, [rdx + {stack_pointer}]
                 sub rax, 256
                 lea rcx, [r10 - 1]
                 xor rcx, rax
                 cmp rcx, {bytes}
                 jae 4f
                 lea rsp, [rsp - 256 - {shown}]
                 7:
                 and rsp, -16
                 mov qword ptr [rsp + 88], 1
                 mov [rsp + 96], r10
                 mov [rsp + 104], r9
                 and rax, -64
                 mov fs:[r11 + {top}], rax
                 mov qword ptr fs:[r11 + {outer}], 0
                 mov rbx, [r9 - 8]
                 mov r12, [r9 - 16]
                 mov r13, [r9 - 24]
                 mov r14, [r9 - 32]
                 mov r15, [r9 - 40]
                 jmp 5f
                 4:
                 sub rsp, 128
                 mov qword ptr [rsp + 88], 0
                 mov [rsp + 96], r10
                 mov [rsp + 104], r9
                 5:
                 mov [rsp + 112], rbp
                 lea rbp, [rsp + 112]
                 .cfi_escape 0x0f, 5, 0x76, 0, 0x06, 0x23, 16",
                "mov rax, [rbp]
                 mov rax, [rax + 8]",
                "call r11",
                concat!(
                    "mov r11, [rip + relive_tls_slot@gottpoff]
                     mov r9, [rsp + 104]
                     mov fs:[r11 + {outer}], r9
                     mov r10, [rsp + 96]
                     mov fs:[r11 + {top}], r10
                     mov rbp, [rbp]
                     .cfi_def_cfa rbp, 16\n",
                    $crate::zeroed_frame!(),
                    "\nmovups [rsp + 112], xmm0"
                ))
        }
    };
    ($(#[$doc:meta])* runtime_stack $name:ident, $before:path, $after:path) => {
        $(#[$doc])*
        ///
        /// # Safety
        /// As for the interposed function.
        #[unsafe(no_mangle)]
        #[unsafe(naked)]
        pub unsafe extern "C-unwind" fn $name() {
            $crate::trampoline!(@usual "call {through}", $before, $after)
        }
    };
    ($(#[$doc:meta])* $name:ident, $before:path, $after:path) => {
        $(#[$doc])*
        ///
        /// # Safety
        /// As for the interposed function.
        #[unsafe(no_mangle)]
        #[unsafe(naked)]
        pub unsafe extern "C-unwind" fn $name() {
            $crate::trampoline!(@usual "call r11", $before, $after)
        }
    };
    (@usual $call:literal, $before:path, $after:path) => {
        $crate::trampoline!(@body ".cfi_startproc", personality, $before, $after, "sub rsp, 112", "mov rax, [rbp + 8]",
            $call, $crate::cleared_frame!(""))
    };
    (@body $start:literal, $personality:ident, $before:path, $after:path, $room:literal, $place:literal,
        $call:literal, $end:expr) => {
            core::arch::naked_asm!(
                $start,
                ".cfi_personality 0x1b, {personality}",
                "push rbp",
                ".cfi_def_cfa_offset 16",
                ".cfi_offset rbp, -16",
                "mov rbp, rsp",
                ".cfi_def_cfa_register rbp",
                concat!("# {top} {outer} {bytes} {shown} {stack_pointer}\n", $room),
                "mov [rsp], rdi",
                "mov [rsp + 8], rsi",
                "mov [rsp + 16], rdx",
                "mov [rsp + 24], rcx",
                "mov [rsp + 32], r8",
                "mov [rsp + 40], r9",
                $place,
                "mov [rsp + 56], rax",
                "mov qword ptr [rsp + 64], 0",
                "mov rdi, rsp",
                "lea r11, [rip + {before}]",
                "call {through}",
                "test rax, rax",
                "jz 2f",
                "mov r11, rax",
                "mov rdi, [rsp]",
                "mov rsi, [rsp + 8]",
                "mov rdx, [rsp + 16]",
                "mov rcx, [rsp + 24]",
                "mov r8, [rsp + 32]",
                "mov r9, [rsp + 40]",
                "xor eax, eax",
                $call,
                "mov [rsp + 48], rax",
                "2:",
                "mov rdi, rsp",
                "lea r11, [rip + {after}]",
                "call {through}",
                $end,
                "leave",
                ".cfi_def_cfa rsp, 8",
                "ret",
                ".cfi_endproc",
                before = sym $before,
                after = sym $after,
                personality = sym $crate::interpose::trampoline::$personality,
                through = sym $crate::interpose::runtime_stack::through,
                top = const $crate::abi::tls::TOP,
                outer = const $crate::abi::tls::OUTER,
                bytes = const $crate::interpose::runtime_stack::BYTES,
                shown = const $crate::interpose::trampoline::SYNTHESISED_CONTEXT_BYTES,
                stack_pointer = const $crate::linux::signal::STACK_POINTER_OFFSET,
            )
    };
}

/// Assembly that zeroes xmm0 and the [`Frame`] at rsp.
#[macro_export]
macro_rules! zeroed_frame {
    () => {
        "pxor xmm0, xmm0
         movups [rsp], xmm0
         movups [rsp + 16], xmm0
         movups [rsp + 32], xmm0
         movups [rsp + 48], xmm0
         movups [rsp + 64], xmm0
         movups [rsp + 80], xmm0
         movups [rsp + 96], xmm0"
    };
}

/// The epilogue of a function with a [`Frame`] at rsp. If the thread has a runtime stack, it zeroes the frame, whose
/// content differs in a replay, and runs `more` with xmm0 zero. [`runtime_stack::through`] has cleared the registers.
#[macro_export]
macro_rules! cleared_frame {
    ($more:literal) => {
        concat!(
            "mov r10, [rip + relive_tls_slot@gottpoff]
             cmp qword ptr fs:[r10 + {top}], 0
             je 3f
             xor edx, edx\n",
            $crate::zeroed_frame!(),
            "\n",
            $more,
            "\n3:"
        )
    };
}

/// Defines an exported interceptor that calls `target` with its arguments and its return address, on the runtime stack
/// ([`runtime_stack`]). With `here` it stays on the program's stack, for targets that call program code.
///
/// The number is the count of arguments (0 to 5). The result is one word, or with `number` a floating-point value. A
/// `private` function is not exported, and passes the return address only if it names a register for it: that of the
/// next argument. `thread_cache` first tries the thread-cache fast path `quick` on the program's stack.
#[macro_export]
macro_rules! front {
    ($(#[$doc:meta])* $name:ident, 0, $target:path) => { $crate::front!(@runtime_stack $(#[$doc])* $name, "mov rdi, [rsp]", $target); };
    ($(#[$doc:meta])* $name:ident, 1, $target:path) => { $crate::front!(@runtime_stack $(#[$doc])* $name, "mov rsi, [rsp]", $target); };
    ($(#[$doc:meta])* $name:ident, 2, $target:path) => { $crate::front!(@runtime_stack $(#[$doc])* $name, "mov rdx, [rsp]", $target); };
    ($(#[$doc:meta])* $name:ident, 3, $target:path) => { $crate::front!(@runtime_stack $(#[$doc])* $name, "mov rcx, [rsp]", $target); };
    ($(#[$doc:meta])* $name:ident, 4, $target:path) => { $crate::front!(@runtime_stack $(#[$doc])* $name, "mov r8, [rsp]", $target); };
    ($(#[$doc:meta])* $name:ident, 5, $target:path) => { $crate::front!(@runtime_stack $(#[$doc])* $name, "mov r9, [rsp]", $target); };
    ($(#[$doc:meta])* number $name:ident, 0, $target:path) => {
        $crate::front!(@runtime_stack $(#[$doc])* $name, "mov rdi, [rsp]", $target, back_with_number);
    };
    ($(#[$doc:meta])* here $name:ident, 1, $target:path) => { $crate::front!(@here $(#[$doc])* $name, "mov rsi, [rsp]", $target); };
    (private $name:ident, $target:path) => {
        #[unsafe(naked)]
        pub(crate) unsafe extern "C" fn $name() {
            $crate::front!(@body "", $target, $crate::interpose::runtime_stack::back)
        }
    };
    (private $name:ident($($argument:ty),*), $register:literal, $target:path) => {
        #[unsafe(naked)]
        unsafe extern "C" fn $name($(_: $argument),*) {
            $crate::front!(@body concat!("mov ", $register, ", [rsp]"), $target, $crate::interpose::runtime_stack::back)
        }
    };
    (thread_cache $name:ident, $quick:path, $target:path) => {
        #[unsafe(naked)]
        pub(crate) unsafe extern "C" fn $name() {
            $crate::front!(@body
                "mov r10, [rip + relive_tls_slot@gottpoff]
                 mov rsi, fs:[r10 + {thread_cache}]
                 btr rsi, {mark_bit}
                 test rsi, rsi
                 jz 2f
                 push rdi
                 .cfi_adjust_cfa_offset 8
                 call {quick}
                 pop rdi
                 .cfi_adjust_cfa_offset -8
                 test rax, rax
                 jnz {done}
                 2:",
                $target, $crate::interpose::runtime_stack::back_from_slow_path,
                quick = sym $quick, done = sym $crate::interpose::runtime_stack::end_fast_path, thread_cache = const $crate::abi::tls::THREAD_CACHE,
                mark_bit = const $crate::abi::tls::MARK_BIT)
        }
    };
    (@runtime_stack $(#[$doc:meta])* $name:ident, $load:literal, $target:path) => {
        $crate::front!(@runtime_stack $(#[$doc])* $name, $load, $target, back);
    };
    (@runtime_stack $(#[$doc:meta])* $name:ident, $load:literal, $target:path, $back:ident) => {
        $(#[$doc])*
        ///
        /// # Safety
        /// As for the interposed function.
        #[unsafe(no_mangle)]
        #[unsafe(naked)]
        pub unsafe extern "C" fn $name() {
            $crate::front!(@body $load, $target, $crate::interpose::runtime_stack::$back)
        }
    };
    (@body $load:expr, $target:path, $back:path $(, $name:ident = $kind:tt $value:path)*) => {
            core::arch::naked_asm!(
                ".cfi_startproc",
                $load,
                "mov r10, [rip + relive_tls_slot@gottpoff]",
                "mov rax, fs:[r10 + {top}]",
                "test rax, rax",
                "jz {target}",
                "cmp qword ptr fs:[r10 + {outer}], 0",
                "jne {target}",
                "push rbp",
                ".cfi_def_cfa_offset 16",
                ".cfi_offset rbp, -16",
                "mov rbp, rsp",
                ".cfi_def_cfa_register rbp",
                $crate::save_callee_saved!(),
                // A signal here finds the thread on the program's stack, with the runtime stack marked as in use.
                "mov fs:[r10 + {outer}], rsp",
                "mov rsp, rax",
                "call {target}",
                "jmp {back}",
                ".cfi_endproc",
                target = sym $target,
                back = sym $back,
                top = const $crate::abi::tls::TOP,
                outer = const $crate::abi::tls::OUTER,
                $($name = $kind $value,)*
            )
    };
    (@here $(#[$doc:meta])* $name:ident, $load:literal, $target:path) => {
        $(#[$doc])*
        ///
        /// # Safety
        /// As for the interposed function.
        #[unsafe(no_mangle)]
        #[unsafe(naked)]
        pub unsafe extern "C" fn $name() {
            core::arch::naked_asm!(".cfi_startproc", $load, "jmp {target}", ".cfi_endproc", target = sym $target)
        }
    };
}

/// Defines an exported interceptor that runs `before` and then jumps to the real function. It leaves no frame, so the
/// real function may take any number of arguments, unwind, or never return.
///
/// `before: unsafe extern "C" fn(usize × 5, pc: usize) -> usize` gets five register arguments and the return address,
/// and returns the jump target. It runs on the runtime stack, or with `here` on the program's stack.
#[macro_export]
macro_rules! detour {
    ($(#[$doc:meta])* $name:ident, $before:path) => {
        $crate::detour!(@ $(#[$doc])* $name, $before, "lea r11, [rip + {before}]\ncall {through}");
    };
    ($(#[$doc:meta])* here $name:ident, $before:path) => {
        $crate::detour!(@ $(#[$doc])* $name, $before, "call {before} # {through}");
    };
    (@ $(#[$doc:meta])* $name:ident, $before:path, $call:literal) => {
        $(#[$doc])*
        ///
        /// # Safety
        /// As for the interposed function.
        #[unsafe(no_mangle)]
        #[unsafe(naked)]
        pub unsafe extern "C-unwind" fn $name() {
            core::arch::naked_asm!(
                ".cfi_startproc",
                "push rbp",
                ".cfi_def_cfa_offset 16",
                ".cfi_offset rbp, -16",
                "mov rbp, rsp",
                ".cfi_def_cfa_register rbp",
                "sub rsp, 64",
                "mov [rsp], rdi",
                "mov [rsp + 8], rsi",
                "mov [rsp + 16], rdx",
                "mov [rsp + 24], rcx",
                "mov [rsp + 32], r8",
                "mov [rsp + 40], r9",
                "mov [rsp + 48], rax",
                "mov r9, [rbp + 8]",
                $call,
                "mov r11, rax",
                "mov rdi, [rsp]",
                "mov rsi, [rsp + 8]",
                "mov rdx, [rsp + 16]",
                "mov rcx, [rsp + 24]",
                "mov r8, [rsp + 32]",
                "mov r9, [rsp + 40]",
                "mov rax, [rsp + 48]",
                "leave",
                ".cfi_def_cfa rsp, 8",
                "jmp r11",
                ".cfi_endproc",
                before = sym $before,
                through = sym $crate::interpose::runtime_stack::through,
            )
        }
    };
}
