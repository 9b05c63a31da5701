//! Interceptors of variadic calls on descriptors: `dprintf`, which is a cancellation point, and `syscall`, which is
//! not.
//!
//! I/O through descriptors is ordered while the environment is recorded. Some programs read and write through
//! `syscall`, and all use it to wait on futexes.

use crate::cancel::points::{RELEASE, after, before};
use crate::real::{self, Real};
use crate::variadic::{Call, entry, steps};
use relive_rt::Mode;
use relive_rt::environment::ordering::io::IoSync;
use relive_sys::detour;

/// Static data of an entry point.
#[derive(Debug)]
struct Print {
    /// The variant of the function that takes a `va_list`.
    real: Real,
    /// Number of named arguments.
    fixed: u32,
}

const START: usize = 0;
const RUNNING: usize = 1;

steps!(variadic printing, step_print);

unsafe extern "C" fn step_print(call: *mut Call<Print>) -> usize {
    // SAFETY: `call` is the live frame that the variadic assembly entry set up.
    unsafe {
        let frame = &raw mut (*call).frame;
        if (*call).state == START {
            (*call).state = RUNNING;
            let fixed = (*call).subject.fixed;
            (*frame).args[fixed as usize] = Call::list(call, fixed);
            let next = before(frame, &(*call).subject.real, &RELEASE);
            if next != 0 {
                return next;
            }
        }
        (*frame).result = after(frame);
        0
    }
}

entry!(dprintf, printing, Print = Print { real: Real::new(c"vdprintf", None), fixed: 2 });
entry!(__dprintf_chk, printing, Print = Print { real: Real::new(c"__vdprintf_chk", None), fixed: 3 });

detour!(
    /// `syscall`
    syscall,
    before_syscall
);

/// Sends most system calls straight to libc. They cannot all be wrapped, because a call that creates a process or a
/// thread on another stack returns elsewhere.
unsafe extern "C" fn before_syscall(
    number: usize,
    first: usize,
    second: usize,
    third: usize,
    fourth: usize,
    _pc: usize,
) -> usize {
    if IoSync::of(number, &[first, second, third, fourth, 0, 0]).synchronises() && relive_rt::mode() != Mode::Off {
        return carrying_syscall as *const () as usize;
    }
    real::at::system_call.address()
}

steps!(stacked carrying, step_syscall);

unsafe extern "C" fn step_syscall(call: *mut Call<()>) -> usize {
    // SAFETY: `call` is the live frame that the assembly entry set up.
    let call = unsafe { &mut *call };
    let [number, first, second, third, fourth, fifth] = call.frame.args;
    let arguments = [first, second, third, fourth, fifth, 0];
    let carries = IoSync::of(number, &arguments);
    if call.state == START {
        call.state = RUNNING;
        carries.begins(&arguments, call.frame.pc);
        return real::at::system_call.address();
    }
    carries.ended(call.frame.result.cast_signed(), call.frame.pc);
    0
}

static NOTHING: () = ();

/// Wraps `syscall` for the system calls that synchronise threads.
#[unsafe(naked)]
unsafe extern "C-unwind" fn carrying_syscall() {
    core::arch::naked_asm!(
        ".cfi_startproc",
        "lea r11, [rip + {subject}]",
        "jmp {steps}",
        ".cfi_endproc",
        subject = sym NOTHING,
        steps = sym carrying,
    )
}
