//! Numbered entry points for functions that are intercepted without being exported, and calls with many arguments.
//!
//! A stub stands for whichever function its user binds to it at run time (see [`crate::image::loaded`]). It collects
//! the integer arguments and calls one handler on the runtime stack. No MPI function takes a floating-point argument.

use super::runtime_stack;
use core::sync::atomic::{AtomicUsize, Ordering};

/// How many stubs there are.
pub const COUNT: usize = 2048;
/// The most arguments that a stub passes on.
pub const ARGUMENTS: usize = 13;
const STUB_BYTES: usize = 16;

/// The integer arguments of a call. Those beyond the function's own, and the upper half of an `int`, are garbage.
pub type Arguments = [usize; ARGUMENTS];

/// A call that came through a stub.
#[derive(Debug)]
#[repr(C)]
pub struct Entered {
    /// Its arguments.
    pub arguments: Arguments,
    /// The number of the stub.
    pub stub: usize,
    /// The return address.
    pub pc: usize,
}

/// Handles a call. Its result is returned both as an integer and as the bits of a `double`.
pub type Handler = unsafe extern "C" fn(&Entered) -> usize;

static HANDLER: AtomicUsize = AtomicUsize::new(0);

/// Sets the handler of all stubs.
pub fn handle_by(handler: Handler) {
    HANDLER.store(handler as usize, Ordering::Release);
}

/// The address of a stub.
///
/// # Panics
/// If `number` is not less than [`COUNT`].
pub fn address(number: usize) -> usize {
    assert!(number < COUNT, "stub number out of range");
    (stubs as *const () as usize).next_multiple_of(STUB_BYTES) + number * STUB_BYTES
}

#[unsafe(naked)]
unsafe extern "C" fn stubs() {
    core::arch::naked_asm!(
        ".cfi_startproc",
        ".set relive_stub_number, 0",
        ".rept {count}",
        ".balign {bytes}",
        "mov r11d, offset relive_stub_number",
        "jmp {entry}",
        ".set relive_stub_number, relive_stub_number + 1",
        ".endr",
        ".cfi_endproc",
        count = const COUNT,
        bytes = const STUB_BYTES,
        entry = sym entry,
    )
}

#[unsafe(naked)]
unsafe extern "C" fn entry() {
    core::arch::naked_asm!(
        ".cfi_startproc",
        "push rbp",
        ".cfi_def_cfa_offset 16",
        ".cfi_offset rbp, -16",
        "mov rbp, rsp",
        ".cfi_def_cfa_register rbp",
        "push rbp",
        "push qword ptr [rbp + 8]",
        "push r11",
        ".irp offset, 64, 56, 48, 40, 32, 24, 16",
        "push qword ptr [rbp + \\offset]",
        ".endr",
        "push r9",
        "push r8",
        "push rcx",
        "push rdx",
        "push rsi",
        "push rdi",
        "mov rdi, rsp",
        "mov r11, [rip + {handler}]",
        "call {through}",
        "movq xmm0, rax",
        "xor edx, edx",
        "leave",
        ".cfi_def_cfa rsp, 8",
        "ret",
        ".cfi_endproc",
        handler = sym HANDLER,
        through = sym runtime_stack::through,
    )
}

/// The two registers in which a function may return its result.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Returned {
    /// An integer or a pointer.
    pub word: usize,
    /// The bits of a `double`.
    pub float: usize,
}

/// Calls `function`, on the stack that ends at `stack`, or on the present one if that is 0.
///
/// # Safety
/// As for the function, which takes at most [`ARGUMENTS`] integer arguments. Nothing may use the memory below `stack`.
#[unsafe(naked)]
pub unsafe extern "C" fn call(_function: usize, _arguments: &Arguments, _stack: usize) -> Returned {
    core::arch::naked_asm!(
        ".cfi_startproc",
        "push rbp",
        ".cfi_def_cfa_offset 16",
        ".cfi_offset rbp, -16",
        "mov rbp, rsp",
        ".cfi_def_cfa_register rbp",
        "and rdx, -16",
        "cmovnz rsp, rdx",
        "mov r11, rdi",
        "mov r10, rsi",
        "push 0",
        ".irp offset, 96, 88, 80, 72, 64, 56, 48",
        "push qword ptr [r10 + \\offset]",
        ".endr",
        "mov rdi, [r10]",
        "mov rsi, [r10 + 8]",
        "mov rdx, [r10 + 16]",
        "mov rcx, [r10 + 24]",
        "mov r8, [r10 + 32]",
        "mov r9, [r10 + 40]",
        "xor eax, eax",
        "call r11",
        "movq rdx, xmm0",
        "leave",
        ".cfi_def_cfa rsp, 8",
        "ret",
        ".cfi_endproc",
    )
}

#[cfg(test)]
mod tests {
    use super::{Arguments, COUNT, Entered, address, call, handle_by};

    unsafe extern "C" fn weigh(entered: &Entered) -> usize {
        entered.arguments.iter().zip(1..).map(|(argument, weight)| argument * weight).sum::<usize>() << 16
            | entered.stub
    }

    #[test]
    fn a_stub_passes_on_its_number_and_all_arguments_on_either_stack() {
        handle_by(weigh);
        let arguments: Arguments = core::array::from_fn(|index| index + 1);
        let mut memory = vec![0u8; 1 << 16];
        for (number, stack) in [(0, 0), (1, 0), (COUNT - 1, memory.as_mut_ptr_range().end.addr())] {
            // SAFETY: the handler only reads the arguments; the other stack is unused.
            let returned = unsafe { call(address(number), &arguments, stack) };
            assert_eq!((returned.word, returned.float), (819 << 16 | number, 819 << 16 | number));
        }
        assert!(memory.iter().any(|&byte| byte != 0), "the last call ran on the other stack");
    }
}
