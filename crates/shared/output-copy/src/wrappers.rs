//! Sees the writes of a program whose system calls are not intercepted. stdio does not call the exported `write`, so libc's
//! own functions get wrappers.

use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use relive_patch::allocator::{Wrapped, wrap};
use relive_sys::image::loaded::Modules;
use relive_sys::image::real_symbol::next_symbol;
use relive_sys::linux::syscall::number::{COPY_FILE_RANGE, SENDFILE, SPLICE, WRITE, WRITEV};

/// Gets the number, the first arguments and the result of a call that has returned.
type Hook = unsafe fn(usize, &[usize; 3], isize);

const NUMBERS: [usize; 5] = [WRITE, WRITEV, SENDFILE, COPY_FILE_RANGE, SPLICE];
static ORIGINALS: [AtomicUsize; 5] = [const { AtomicUsize::new(0) }; 5];
static HOOK: AtomicUsize = AtomicUsize::new(0);

/// Makes libc's functions that print call `hook` when they return. Returns `None` if they cannot be patched.
///
/// # Safety
/// Call once, while the process has one thread. `hook` must leave `errno` alone.
pub unsafe fn wrap_libc(hook: Hook) -> Option<()> {
    let libc = Modules::look_up().containing(next_symbol(c"gnu_get_libc_version", None))?;
    let wrapped = |name: &[u8], wrapper: unsafe extern "C" fn()| {
        Some(Wrapped { function: libc.find(name)?, wrapper: wrapper as usize })
    };
    let functions = [
        wrapped(b"write", wrapper::<0>)?,
        wrapped(b"writev", wrapper::<1>)?,
        wrapped(b"sendfile", wrapper::<2>)?,
        wrapped(b"copy_file_range", wrapper::<3>)?,
        wrapped(b"splice", wrapper::<4>)?,
    ];
    HOOK.store(hook as usize, Relaxed);
    // SAFETY: the functions are libc's, and the process has one thread.
    let originals = unsafe { wrap(&functions) }?;
    for (slot, original) in ORIGINALS.iter().zip(originals) {
        slot.store(original, Relaxed);
    }
    Some(())
}

extern "C" fn returned<const INDEX: usize>(first: usize, second: usize, third: usize, result: isize) -> isize {
    // SAFETY: `wrap_libc` has stored a `Hook`, and the original function has just returned this result.
    unsafe { core::mem::transmute::<usize, Hook>(HOOK.load(Relaxed))(NUMBERS[INDEX], &[first, second, third], result) };
    result
}

/// Has no frame of Rust, because a cancellation may unwind from the original function.
#[unsafe(naked)]
unsafe extern "C" fn wrapper<const INDEX: usize>() {
    core::arch::naked_asm!(
        ".cfi_startproc",
        "sub rsp, 24",
        ".cfi_def_cfa_offset 32",
        "mov [rsp], rdi",
        "mov [rsp + 8], rsi",
        "mov [rsp + 16], rdx",
        "call [rip + {originals} + {offset}]",
        "mov rdi, [rsp]",
        "mov rsi, [rsp + 8]",
        "mov rdx, [rsp + 16]",
        "mov rcx, rax",
        "add rsp, 24",
        ".cfi_def_cfa_offset 8",
        "jmp {returned}",
        ".cfi_endproc",
        originals = sym ORIGINALS,
        offset = const INDEX * size_of::<usize>(),
        returned = sym returned::<INDEX>,
    )
}
