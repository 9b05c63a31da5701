//! Assembly entry points for functions with any number of arguments that may run the program's code, block, be
//! cancelled or throw.
//!
//! A call is a sequence of steps. A Rust `step` function returns the next real function to call and sets its arguments,
//! until it returns 0. So no Rust frame is on the stack while a real function runs, and one operation can consist of
//! several real calls.
//!
//! A variadic call cannot be forwarded, because its number of arguments is unknown. Its registers are saved in the
//! layout of a `va_list` (System V ABI, section 3.5.7), and the variant that takes a `va_list` is called instead.

use relive_sys::interpose::trampoline::Frame;

/// `va_list` of the System V ABI for x86-64.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Arguments {
    general: u32,
    floating: u32,
    overflow: usize,
    registers: usize,
}

/// The stack frame of one call, shared between the assembly and its `step`.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Call<S: 'static> {
    /// The trampoline frame. It is the first field, so that the callback of [`Frame::watch`] can find the `Call`.
    pub(crate) frame: Frame,
    /// Static data of the entry point.
    pub(crate) subject: &'static S,
    /// The current step, starting at 0.
    pub(crate) state: usize,
    /// Uninitialised slots for the `step` function. [`Frame::scratch`] is reserved for `cancel`.
    pub(crate) own: [usize; 8],
    /// This field and the following ones exist only in a variadic call.
    list: Arguments,
    padding: usize,
    registers: [u8; 6 * 8 + 8 * 16],
}

/// Bytes of the general registers in a register save area.
const GENERAL_BYTES: u32 = 6 * 8;

/// Offsets and sizes of [`Call`] for the assembly.
pub(crate) mod offset {
    use super::{Call, Frame};
    use core::mem::offset_of;

    pub(crate) const ARGUMENTS: usize = offset_of!(Frame, args);
    pub(crate) const RESULT: usize = offset_of!(Frame, result);
    pub(crate) const PLACE: usize = offset_of!(Frame, pc);
    pub(crate) const UNWOUND: usize = offset_of!(Frame, unwound);
    pub(crate) const SUBJECT: usize = offset_of!(Call<()>, subject);
    pub(crate) const STATE: usize = offset_of!(Call<()>, state);
    pub(crate) const OWN: usize = offset_of!(Call<()>, own);
    pub(crate) const REGISTERS: usize = offset_of!(Call<()>, registers);
    pub(crate) const SHORT: usize = offset_of!(Call<()>, list);
    pub(crate) const WHOLE: usize = size_of::<Call<()>>();
    const _: () = assert!(SHORT.is_multiple_of(16) && WHOLE.is_multiple_of(16) && REGISTERS.is_multiple_of(16));
}

impl<S> Call<S> {
    /// Builds a fresh `va_list` of the arguments after the first `fixed` ones, and returns its address.
    ///
    /// # Safety
    /// The call must have come through a variadic entry point.
    pub(crate) unsafe fn list(call: *mut Self, fixed: u32) -> usize {
        // SAFETY: the caller guarantees that the frame has these fields. Above it are the saved frame pointer, the
        // return address and the stack arguments.
        unsafe {
            let overflow = call.add(1) as usize + 2 * size_of::<usize>();
            let registers = &raw const (*call).registers as usize;
            (*call).list = Arguments { general: fixed * 8, floating: GENERAL_BYTES, overflow, registers };
            &raw mut (*call).list as usize
        }
    }
}

/// Defines the assembly routine that runs the steps of a call. Entry points jump to it with their static data in `r11`.
///
/// - By default the function has up to six arguments.
/// - With `variadic` it has any number.
/// - With `through_return` the real function's return address is the first slot of [`Call::own`], which must point to a
///   `ret` instruction.
/// - With `stacked` two stack arguments are passed on as well.
///
/// `step: unsafe extern "C" fn(*mut Call<S>) -> usize` returns the address to call, or 0 at the end.
macro_rules! steps {
    ($name:ident, $step:path) => {
        $crate::variadic::steps!(@ $name, $step, $crate::variadic::offset::SHORT, "", "call r11");
    };
    (through_return $name:ident, $step:path) => {
        $crate::variadic::steps!(@ $name, $step, $crate::variadic::offset::SHORT, "",
            "lea rax, [rip + 5f]
             sub rsp, 8
             push rax
             push qword ptr [rsp + {own} + 16]
             jmp r11
             5:
             add rsp, 8");
    };
    (stacked $name:ident, $step:path) => {
        $crate::variadic::steps!(@ $name, $step, $crate::variadic::offset::SHORT, "",
            "push qword ptr [rbp + 24]
             push qword ptr [rbp + 16]
             call r11
             add rsp, 16");
    };
    (variadic $name:ident, $step:path) => {
        $crate::variadic::steps!(@ $name, $step, $crate::variadic::offset::WHOLE,
            "mov [rsp + {registers}], rdi
             mov [rsp + {registers} + 8], rsi
             mov [rsp + {registers} + 16], rdx
             mov [rsp + {registers} + 24], rcx
             mov [rsp + {registers} + 32], r8
             mov [rsp + {registers} + 40], r9
             test al, al
             jz 4f
             movaps [rsp + {registers} + 48], xmm0
             movaps [rsp + {registers} + 64], xmm1
             movaps [rsp + {registers} + 80], xmm2
             movaps [rsp + {registers} + 96], xmm3
             movaps [rsp + {registers} + 112], xmm4
             movaps [rsp + {registers} + 128], xmm5
             movaps [rsp + {registers} + 144], xmm6
             movaps [rsp + {registers} + 160], xmm7
             4:", "call r11");
    };
    (@ $name:ident, $step:path, $room:expr, $save:literal, $call:literal) => {
        #[unsafe(naked)]
        unsafe extern "C-unwind" fn $name() {
            core::arch::naked_asm!(
                ".cfi_startproc",
                ".cfi_personality 0x1b, {personality}",
                "push rbp",
                ".cfi_def_cfa_offset 16",
                ".cfi_offset rbp, -16",
                "mov rbp, rsp",
                ".cfi_def_cfa_register rbp",
                "sub rsp, {room}",
                concat!("# {registers} {own}\n", $save),
                "mov [rsp + {arguments}], rdi",
                "mov [rsp + {arguments} + 8], rsi",
                "mov [rsp + {arguments} + 16], rdx",
                "mov [rsp + {arguments} + 24], rcx",
                "mov [rsp + {arguments} + 32], r8",
                "mov [rsp + {arguments} + 40], r9",
                "mov rax, [rbp + 8]",
                "mov [rsp + {place}], rax",
                "mov qword ptr [rsp + {unwound}], 0",
                "mov [rsp + {subject}], r11",
                "mov qword ptr [rsp + {state}], 0",
                "2:",
                "mov rdi, rsp",
                "lea r11, [rip + {step}]",
                "call {through}",
                "test rax, rax",
                "jz 3f",
                "mov r11, rax",
                "mov rdi, [rsp + {arguments}]",
                "mov rsi, [rsp + {arguments} + 8]",
                "mov rdx, [rsp + {arguments} + 16]",
                "mov rcx, [rsp + {arguments} + 24]",
                "mov r8, [rsp + {arguments} + 32]",
                "mov r9, [rsp + {arguments} + 40]",
                "xor eax, eax",
                $call,
                "mov [rsp + {result}], rax",
                "jmp 2b",
                "3:",
                "mov rax, [rsp + {result}]",
                // Clear the frame as a trampoline does. The steps' own slots also differ in replay.
                relive_sys::cleared_frame!(
                    "movups [rsp + {own}], xmm0
                     movups [rsp + {own} + 16], xmm0
                     movups [rsp + {own} + 32], xmm0
                     movups [rsp + {own} + 48], xmm0
                     mov qword ptr [rsp + {state}], 0"
                ),
                "leave",
                ".cfi_def_cfa rsp, 8",
                "ret",
                ".cfi_endproc",
                step = sym $step,
                through = sym relive_sys::interpose::runtime_stack::through,
                top = const relive_sys::abi::tls::TOP,
                personality = sym relive_sys::interpose::trampoline::personality,
                room = const $room,
                own = const $crate::variadic::offset::OWN,
                registers = const $crate::variadic::offset::REGISTERS,
                arguments = const $crate::variadic::offset::ARGUMENTS,
                result = const $crate::variadic::offset::RESULT,
                place = const $crate::variadic::offset::PLACE,
                unwound = const $crate::variadic::offset::UNWOUND,
                subject = const $crate::variadic::offset::SUBJECT,
                state = const $crate::variadic::offset::STATE,
            )
        }
    };
}
pub(crate) use steps;

/// Defines an exported function that passes its static data to a routine made by [`steps!`]. `since` gives the minor
/// version of glibc that introduced the real function, if some supported versions lack it.
macro_rules! entry {
    (@look_up $real:expr) => { $crate::real::in_time!($real); };
    (@look_up $real:expr, $minor:literal) => { $crate::newer::look_up_since!($minor, $real); };
    ($name:ident, $steps:path, $subject:ty = $value:expr $(, since $minor:literal)?) => {
        const _: () = {
            static SUBJECT: $subject = $value;
            $crate::variadic::entry!(@look_up SUBJECT.real $(, $minor)?);

            #[doc = concat!("`", stringify!($name), "`")]
            ///
            /// # Safety
            /// Same contract as the function that this interceptor replaces.
            #[unsafe(no_mangle)]
            #[unsafe(naked)]
            pub unsafe extern "C-unwind" fn $name() {
                core::arch::naked_asm!(
                    ".cfi_startproc",
                    "lea r11, [rip + {subject}]",
                    "jmp {steps}",
                    ".cfi_endproc",
                    subject = sym SUBJECT,
                    steps = sym $steps,
                )
            }
        };
    };
}
pub(crate) use entry;
