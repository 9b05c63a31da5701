//! Numbered entry points that call other functions on the program's stack, with any number of integer arguments.
//!
//! Unlike a [stub](super::stubs), a wrapper suits a function that calls the program back. Its handler runs on the
//! runtime stack and only says what to call next. The wrapper's frame has a fixed size, on which the stack addresses of
//! stored traces depend.

use super::runtime_stack;
use core::mem::offset_of;
use core::sync::atomic::{AtomicUsize, Ordering};

/// How many wrappers there are.
pub const COUNT: usize = 1024;
const WRAPPER_BYTES: usize = 16;

/// A call of a wrapper.
#[derive(Debug)]
#[repr(C)]
pub struct Frame {
    /// The arguments in registers.
    pub arguments: [usize; 6],
    /// The further arguments; at first the caller's.
    pub stack_arguments: *const usize,
    /// How many of them are passed on; at first 8.
    pub stack_count: usize,
    /// The result of the last function, which the wrapper returns.
    pub result: usize,
    /// The number of the wrapper.
    pub number: usize,
    /// How many functions have returned.
    pub calls: usize,
    /// The return address.
    pub pc: usize,
    /// For the handler's own use.
    pub scratch: core::mem::MaybeUninit<[usize; 52]>,
}

const _: () = assert!(size_of::<Frame>() == 512);

/// Returns the function to call next with the frame's arguments, or 0 to return.
pub type Handler = unsafe extern "C" fn(*mut Frame) -> usize;

static HANDLER: AtomicUsize = AtomicUsize::new(0);

/// Sets the handler of all wrappers.
pub fn handle_by(handler: Handler) {
    HANDLER.store(handler as usize, Ordering::Release);
}

/// The address of the wrapper with this number, which must be less than [`COUNT`].
pub fn address(number: usize) -> usize {
    (wrappers as *const () as usize).next_multiple_of(WRAPPER_BYTES) + number * WRAPPER_BYTES
}

/// Whether `pc` lies in the code of the wrappers.
pub fn contains(pc: usize) -> bool {
    const COMMON_BYTES_MAX: usize = 256;
    (address(0)..address(COUNT) + COMMON_BYTES_MAX).contains(&pc)
}

/// Assembly that calls the function in rax with the arguments of the frame at rsp, on an aligned stack.
macro_rules! call_with_arguments {
    () => {
        "mov r11, rax
         mov r10, rsp
         mov rsi, [r10 + {stack_arguments}]
         mov rcx, [r10 + {stack_count}]
         jrcxz 5f
         test cl, 1
         jz 4f
         push 0
         4:
         push qword ptr [rsi + 8 * rcx - 8]
         dec rcx
         jnz 4b
         5:
         mov rdi, [r10]
         mov rsi, [r10 + 8]
         mov rdx, [r10 + 16]
         mov rcx, [r10 + 24]
         mov r8, [r10 + 32]
         mov r9, [r10 + 40]
         xor eax, eax
         call r11"
    };
}

#[unsafe(naked)]
unsafe extern "C" fn wrappers() {
    core::arch::naked_asm!(
        ".cfi_startproc",
        ".set relive_wrapper_number, 0",
        ".rept {count}",
        ".balign {bytes}",
        "mov r11d, offset relive_wrapper_number",
        "jmp 2f",
        ".set relive_wrapper_number, relive_wrapper_number + 1",
        ".endr",
        "2:",
        "mov rax, [rsp]",
        "push rbp",
        ".cfi_def_cfa_offset 16",
        ".cfi_offset rbp, -16",
        "mov rbp, rsp",
        ".cfi_def_cfa_register rbp",
        "sub rsp, {frame} - {scratch}",
        // The fields from `pc` down to the first.
        "push rax",
        "push 0",
        "push r11",
        "push 0",
        "push 8",
        "lea rax, [rbp + 16]",
        ".irp register, rax, r9, r8, rcx, rdx, rsi, rdi",
        "push \\register",
        ".endr",
        "3:",
        "mov rdi, rsp",
        "mov r11, [rip + {handler}]",
        "call {through}",
        "test rax, rax",
        "jz 6f",
        call_with_arguments!(),
        "lea rsp, [rbp - {frame}]",
        "mov [rsp + {result}], rax",
        "inc qword ptr [rsp + {calls}]",
        "jmp 3b",
        "6:",
        "mov rax, [rsp + {result}]",
        "xor edx, edx",
        "leave",
        ".cfi_def_cfa rsp, 8",
        "ret",
        ".cfi_endproc",
        count = const COUNT,
        bytes = const WRAPPER_BYTES,
        frame = const size_of::<Frame>(),
        scratch = const offset_of!(Frame, scratch),
        stack_arguments = const offset_of!(Frame, stack_arguments),
        stack_count = const offset_of!(Frame, stack_count),
        result = const offset_of!(Frame, result),
        calls = const offset_of!(Frame, calls),
        handler = sym HANDLER,
        through = sym runtime_stack::through,
    )
}

#[cfg(test)]
mod tests {
    use super::{COUNT, Frame, address, handle_by};

    type Seven = extern "C" fn(usize, usize, usize, usize, usize, usize, usize) -> usize;

    extern "C" fn append_last(first: usize, _: usize, _: usize, _: usize, _: usize, _: usize, last: usize) -> usize {
        first * 10 + last
    }

    unsafe extern "C" fn call_twice(frame: *mut Frame) -> usize {
        // SAFETY: the wrapper's live frame.
        let frame = unsafe { &mut *frame };
        frame.stack_count = frame.calls + 1;
        frame.arguments[0] = if frame.calls == 0 { frame.number } else { frame.result };
        if frame.calls < 2 { append_last as *const () as usize } else { 0 }
    }

    #[test]
    fn a_wrapper_makes_the_calls_that_its_handler_names() {
        handle_by(call_twice);
        // SAFETY: a wrapper takes any integer arguments.
        let wrapper = unsafe { core::mem::transmute::<usize, Seven>(address(COUNT - 1)) };
        assert_eq!(wrapper(1, 2, 3, 4, 5, 6, 7), (COUNT - 1) * 100 + 77);
    }
}
