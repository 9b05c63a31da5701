//! The TSC trap: `PR_SET_TSC` makes `rdtsc` and `rdtscp` fault even in code that was never scanned.
//!
//! The trap is only used in processes that generate code, because it is costly. The kernel writes a control register
//! whenever a processor switches to a trapping thread from another thread or from idle, and in some virtual machines
//! that causes a VM exit (2.5 µs).

use super::{Kind, NondetInsn};
use crate::analysis::decode::{Instruction, MAX_INSTRUCTION_BYTES};
use core::sync::atomic::{AtomicBool, Ordering};
use relive_sys::linux::constants::{PAGE, PR_GET_TSC, PR_SET_TSC, PR_TSC_ENABLE, SI_KERNEL};
use relive_sys::linux::signal::{Context, Info};
use relive_sys::linux::syscall::number::PRCTL;
use relive_sys::linux::syscall::syscall6;

const PR_TSC_SIGSEGV: usize = 2;

/// Whether some thread of the process has enabled the trap.
static ON: AtomicBool = AtomicBool::new(false);

fn set(mode: usize) -> bool {
    // SAFETY: no pointers.
    unsafe { syscall6(PRCTL, PR_SET_TSC, mode, 0, 0, 0, 0) == 0 }
}

fn mode() -> usize {
    let mut now = 0u32;
    // SAFETY: the kernel writes a number of four bytes.
    unsafe { syscall6(PRCTL, PR_GET_TSC, (&raw mut now).addr(), 0, 0, 0, 0) };
    now as usize
}

/// Enables the trap for the calling thread and for the threads that it creates. Returns whether that worked.
pub fn enable_trap() -> bool {
    let done = set(PR_TSC_SIGSEGV);
    ON.fetch_or(done, Ordering::Release);
    done
}

/// Disables the trap for the calling thread. It would otherwise survive `execve`.
pub fn disable_trap() {
    set(PR_TSC_ENABLE);
}

/// Whether [`enable_trap`] was called in this process, or in its parent before the fork.
pub fn is_on() -> bool {
    ON.load(Ordering::Acquire)
}

/// Runs `ask`, which reads the TSC, with the trap disabled.
#[inline]
pub fn without_trap<R>(ask: impl FnOnce() -> R) -> R {
    if !is_on() || mode() != PR_TSC_SIGSEGV {
        return ask();
    }
    disable_trap();
    let answer = ask();
    set(PR_TSC_SIGSEGV);
    answer
}

/// The faulting instruction, if it is `rdtsc` or `rdtscp`.
///
/// # Safety
/// Both arguments must be what the kernel passed to a `SIGSEGV` handler.
pub unsafe fn faulting_instruction(info: &Info, context: &Context) -> Option<NondetInsn> {
    /// The length of these instructions, with one byte to spare for an unusual prefix.
    const MAX_TSC_INSTRUCTION_BYTES: usize = 4;
    // A fault without an address has this code.
    if info.code != SI_KERNEL {
        return None;
    }
    let (pc, mut code) = (context.pc(), [0; MAX_INSTRUCTION_BYTES]);
    let mut length = code.len().min(PAGE - pc % PAGE);
    // SAFETY: the processor has fetched this instruction, including any part of it on the next page.
    unsafe {
        core::ptr::copy_nonoverlapping(pc as *const u8, code.as_mut_ptr(), length);
        while length < MAX_TSC_INSTRUCTION_BYTES && Instruction::at(&code[..length]).is_none() {
            code[length] = ((pc + length) as *const u8).read();
            length += 1;
        }
    }
    NondetInsn::at(&code[..length]).filter(|found| matches!(found.kind, Kind::Time | Kind::TimeAndPlace))
}

/// Whether `code` contains bytes that look like `rdtsc` or `rdtscp`.
pub fn may_read_tsc(code: &[u8]) -> bool {
    let mut found = false;
    super::each_candidate(code, |at| found |= is_tsc_opcode(&code[at..]));
    found
}

/// Whether `code` starts with the opcode of `rdtsc` or `rdtscp`.
pub(super) fn is_tsc_opcode(code: &[u8]) -> bool {
    matches!(code, [0x0F, 0x31, ..] | [0x0F, 0x01, 0xF9, ..])
}

#[cfg(test)]
mod tests {
    use super::{disable_trap, enable_trap, is_on, may_read_tsc};
    use crate::nondet::{Kind, NondetInsn};

    #[test]
    fn tsc_opcodes_are_found_at_any_offset() {
        assert!(may_read_tsc(&[0x90, 0xB8, 0x0F, 0x31]) && may_read_tsc(&[0x0F, 0x01, 0xF9]));
        assert!(!may_read_tsc(&[0x0F, 0xA2, 0x0F, 0x01, 0xD0, 0x0F]));
    }

    #[test]
    fn the_runtime_reads_the_tsc_while_the_trap_is_enabled() {
        std::thread::spawn(|| {
            assert!(enable_trap() && is_on());
            let time = NondetInsn::at(&[0x0F, 0x31]).filter(|found| found.kind == Kind::Time).expect("rdtsc");
            let (first, second) = (time.execute().value, time.execute().value);
            // The test harness reads the clock through libc.
            disable_trap();
            assert!(first > 0 && second > first);
        })
        .join()
        .unwrap();
    }
}
