//! Shows the runtime what a rank of an order trace writes. No system call is intercepted there, and stdio does not call
//! the exported `write`, so libc's own functions get wrappers.

use crate::heap::libc_symbol;
use crate::module;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use relive_patch::allocator::{Wrapped, wrap};
use relive_rt::gate::steering::steering;
use relive_rt::state::{control, log};
use relive_sys::image::real_symbol::next_symbol;
use relive_sys::linux::syscall::number::{WRITE, WRITEV};

const NUMBERS: [usize; 2] = [WRITE, WRITEV];
static ORIGINALS: [AtomicUsize; 2] = [const { AtomicUsize::new(0) }; 2];

/// Wraps the functions if the launcher checks the output.
///
/// # Safety
/// Call once, at start-up.
pub(crate) unsafe fn start() {
    if !steering().copies_output() || control::has_environment() {
        return;
    }
    let libc = module::find(next_symbol(c"gnu_get_libc_version", None));
    let functions = [
        Wrapped { function: libc_symbol(libc, c"write"), wrapper: wrapper::<0> as *const () as usize },
        Wrapped { function: libc_symbol(libc, c"writev"), wrapper: wrapper::<1> as *const () as usize },
    ];
    // SAFETY: the functions are libc's, and the process has one thread.
    let Some(originals) = (unsafe { wrap(&functions) }) else {
        return log::line(format_args!("the output of this rank is not checked: libc's `write` cannot be patched"));
    };
    for (slot, original) in ORIGINALS.iter().zip(originals) {
        slot.store(original, Relaxed);
    }
}

/// Returns the address of the original function.
extern "C" fn copy<const INDEX: usize>(descriptor: usize, address: usize, count: usize) -> usize {
    steering().copy_output(NUMBERS[INDEX], descriptor, address, count);
    ORIGINALS[INDEX].load(Relaxed)
}

/// Leaves no frame, because a cancellation may unwind from the original function.
#[unsafe(naked)]
unsafe extern "C" fn wrapper<const INDEX: usize>() {
    core::arch::naked_asm!(
        ".cfi_startproc",
        "sub rsp, 24",
        ".cfi_def_cfa_offset 32",
        "mov [rsp], rdi",
        "mov [rsp + 8], rsi",
        "mov [rsp + 16], rdx",
        "call {copy}",
        "mov rdi, [rsp]",
        "mov rsi, [rsp + 8]",
        "mov rdx, [rsp + 16]",
        "add rsp, 24",
        ".cfi_def_cfa_offset 8",
        "jmp rax",
        ".cfi_endproc",
        copy = sym copy::<INDEX>,
    )
}
