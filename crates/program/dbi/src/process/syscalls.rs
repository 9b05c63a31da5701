//! System call interception for whole-process translation.
//!
//! This module selects the calls that the translator must handle. All others are made with the program's registers from
//! a stub in this library (see `kernel_boundary`), so that a signal that arrives meanwhile sees the program either
//! before or after its call.

use super::tracing::stops_target;
use crate::context_switch::kernel_boundary;
use crate::engine::{Arrival, Engine};
use crate::host::Host;
use crate::register::Gpr;
use crate::spill_area::Area;
use crate::tool::Tool;
use crate::translate::BlockExit;
use relive_sys::linux::constants::{self, neg_errno};
use relive_sys::linux::signal::is_own_code;
use relive_sys::linux::syscall::number::{
    ARCH_PRCTL, CLONE, CLONE3, EXIT, EXIT_GROUP, FORK, FUTEX, MMAP, MPROTECT, MREMAP, MUNMAP, PKEY_MPROTECT, PRCTL,
    PTRACE, RT_SIGACTION, RT_SIGRETURN, SHMAT, SIGALTSTACK, VFORK,
};

const ARCH_SET_GS: u64 = constants::ARCH_SET_GS as u64;
const ARCH_GET_GS: u64 = 0x1004;
const PR_SET_SYSCALL_USER_DISPATCH: u64 = constants::PR_SET_SYSCALL_USER_DISPATCH as u64;
const EPERM: i64 = neg_errno::EPERM as i64;
/// Length of the `syscall` instruction.
pub(crate) const SYSCALL_BYTES: u64 = 2;

/// Calls `function` with `data` natively, on the translator stack, with all signals deferred. Use it for work that is
/// too slow under translation or must not be interrupted. `function` must not panic, wait for another translated thread
/// or call `native` again. A thread that had left the cache for untranslatable code is translated again afterwards.
///
/// # Panics
/// If the process is not translated.
#[inline(always)]
pub fn native(function: extern "C" fn(usize), data: usize) {
    // SAFETY: the kernel has no system call with this number.
    let done = unsafe { kernel_boundary::native(function, data) };
    assert_eq!(done, 0, "a native call requires a translated process");
}

/// The registers of the six system call arguments.
const ARGUMENTS: [Gpr; 6] = [Gpr::RDI, Gpr::RSI, Gpr::RDX, Gpr::R10, Gpr::R8, Gpr::R9];

impl Area {
    pub(super) fn argument(&self, index: usize) -> u64 {
        self.context.general[usize::from(ARGUMENTS[index].number())]
    }

    pub(super) fn set_general(&mut self, register: Gpr, value: u64) {
        self.context.general[usize::from(register.number())] = value;
    }
}

impl<H: Host, T: Tool> Engine<H, T> {
    /// Handles the system call at exit `out`. `copy` is the address of the `syscall` instruction's copy in the cache.
    pub(crate) fn system_call(&self, area: &mut Area, out: &BlockExit, copy: u64) {
        area.context.ip = out.ip;
        if self.host.kernel().is_some() {
            // Linux returns to the next instruction without a trap.
            area.is_trap_due = false;
            let number = area.context.general[0] as u32 as usize;
            self.open_outputs(number, area);
            if self.is_protecting() && matches!(number, MMAP | MUNMAP | MPROTECT | PKEY_MPROTECT | MREMAP | SHMAT) {
                self.open_remapped(number, area);
            }
            return self.emulate(area, true, |kernel, context| kernel.system_call(context));
        }
        if area.dispatched && !is_own_code(out.ip as usize) {
            // Execute the copy, so that Syscall User Dispatch raises `SIGSYS` as it would natively.
            area.target = copy;
            return;
        }
        area.after = copy + SYSCALL_BYTES;
        self.open_outputs(area.context.general[0] as usize, area);
        if self.schedule_syscall(area, out) {
            return;
        }
        let number = area.context.general[0] as usize;
        match number {
            SIGALTSTACK => {
                if let Some(result) = self.alternate_stack(area) {
                    return self.complete_syscall(area, out, result);
                }
            }
            RT_SIGACTION => {
                if let Some(result) = self.action(area) {
                    return self.complete_syscall(area, out, result);
                }
            }
            // SAFETY: the program is returning from a signal handler, so rsp points to its frame.
            RT_SIGRETURN => unsafe { self.end_of_handler(area) },
            CLONE | CLONE3 | FORK | VFORK => {
                // The parent of a `vfork` child waits.
                self.release_cache(area);
                let result = self.make_child(area, out, number);
                return self.complete_syscall(area, out, result);
            }
            PTRACE if stops_target(area.argument(0)) => {
                let result = self.stop_target(area);
                return self.complete_syscall(area, out, result);
            }
            EXIT => self.end_thread(area),
            EXIT_GROUP => self.host.process_ends(),
            PRCTL if area.argument(0) == PR_SET_SYSCALL_USER_DISPATCH => area.dispatched = area.argument(1) != 0,
            ARCH_PRCTL if matches!(area.argument(0), ARCH_SET_GS | ARCH_GET_GS) => {
                return self.complete_syscall(area, out, EPERM);
            }
            MMAP | MUNMAP | MPROTECT | PKEY_MPROTECT | MREMAP | SHMAT => {
                if let Some(result) = self.change_mapping(number, area) {
                    return self.complete_syscall(area, out, result);
                }
            }
            _ if self.threads() > 1 && may_sleep(number, area.argument(1)) => return self.call_outside_cache(area),
            _ => {}
        }
        area.target = kernel_boundary::kernel();
    }

    /// Completes a system call with `result` and continues the program after it.
    pub(crate) fn complete_syscall(&self, area: &mut Area, out: &BlockExit, result: i64) {
        area.set_general(Gpr::RAX, result as u64);
        // `syscall` leaves the return address in rcx and the flags in r11.
        area.set_general(Gpr::RCX, out.target);
        area.set_general(Gpr::R11, area.context.flags);
        self.find(area, out.target, Arrival::Dispatcher);
    }
}

/// Whether this is one of the calls in which idle threads stay. `second` is its second argument.
fn may_sleep(number: usize, second: u64) -> bool {
    /// `read`, `poll`, `select`, `pause`, `nanosleep`, `accept`, `recvfrom`, `recvmsg`, `wait4`, `rt_sigtimedwait`,
    /// `rt_sigsuspend`, `clock_nanosleep`, `epoll_wait`, `waitid`, `pselect6`, `ppoll`, `epoll_pwait` and `accept4`.
    const SLEEPS: [usize; 18] = [0, 7, 23, 34, 35, 43, 45, 47, 61, 128, 130, 230, 232, 247, 270, 271, 281, 288];
    let is_wake = second as usize & !constants::futex::PRIVATE_FLAG == constants::futex::WAKE;
    number == FUTEX && !is_wake || SLEEPS.contains(&number)
}
