//! Seccomp filters as the kernel keeps and evaluates them.
//!
//! The kernel would apply a program's filters to relive's calls too. So the starter and the runtime evaluate them for each
//! call of the program, and give them to the kernel only when they no longer see those calls.

mod bpf;

use super::constants::neg_errno::{EACCES, ENOSYS, EPERM};
use super::constants::{SIGKILL, SIGSYS};
use super::signal::{Context, Info};
use super::syscall::number::{EXIT, PRCTL, READ, RT_SIGRETURN, SECCOMP, WRITE};
use super::syscall::syscall6;
pub use bpf::{Instruction, is_valid};

/// The request of `prctl` that installs a filter.
pub const PR_SET_SECCOMP: usize = 22;
/// `si_code` of the signal that a filter raises.
const SYS_SECCOMP: i32 = 1;
/// The [`Call::architecture`] of the 64-bit and x32 ABIs.
pub const AUDIT_ARCH_X86_64: u32 = 0xC000_003E;
/// The actions, in the upper half of a filter's result. The smallest as a signed number wins.
const KILL_PROCESS: u32 = 0x8000;
const KILL_THREAD: u32 = 0;
const TRAP: u32 = 3;
const ERRNO: u32 = 5;
const USER_NOTIF: u32 = 0x7FC0;
const TRACE: u32 = 0x7FF0;
const LOG: u32 = 0x7FFC;
const ALLOW: u32 = 0x7FFF;
const ERRNO_MAX: i32 = 4095;
/// The kernel counts this many instructions for each filter, besides its own.
const PENALTY: usize = 4;
/// The most instructions in all filters of a thread.
const PATH_INSTRUCTIONS_MAX: usize = 32_768;

/// A system call as a filter sees it: `struct seccomp_data`.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    /// The number of the call.
    pub number: u32,
    /// The `AUDIT_ARCH_*` value of its ABI.
    pub architecture: u32,
    /// The address after the instruction.
    pub ip: usize,
    /// Its arguments.
    pub arguments: [usize; 6],
}

impl Call {
    /// A call that a `syscall` instruction makes.
    pub fn new(number: usize, arguments: &[usize; 6], ip: usize) -> Self {
        Self { number: number as u32, architecture: AUDIT_ARCH_X86_64, ip, arguments: *arguments }
    }

    /// The call for which Syscall User Dispatch has sent `info`.
    pub fn dispatched(info: &Info, context: &mut Context) -> Self {
        let arguments =
            if info.is_int80() { context.int80_arguments().map(|it| it as usize) } else { context.arguments() };
        Self { number: context.number() as u32, architecture: (info.value >> 32) as u32, ip: context.pc(), arguments }
    }
}

/// What the kernel does in place of a call that a filter denies.
#[derive(Clone, Copy, Debug)]
pub enum Denial {
    /// The call returns this.
    Returns(isize),
    /// The thread gets this signal. The process dies if the thread blocks it or has no handler.
    Traps(Info),
    /// The thread ends. If it is the last one, the process dies of this signal.
    KillsThread(Info),
    /// The process dies of this signal.
    KillsProcess(Info),
}

/// A filter, and those that were installed before it.
#[derive(Debug)]
pub struct Filter {
    code: &'static [Instruction],
    earlier: Option<&'static Filter>,
    weight: usize,
}

impl Filter {
    /// Strict mode is a filter without instructions.
    pub fn new(code: &'static [Instruction], earlier: Option<&'static Filter>) -> Self {
        Self { code, earlier, weight: code.len() + PENALTY + earlier.map_or(0, Filter::weight) }
    }

    /// The instructions of this filter alone.
    pub fn code(&self) -> &'static [Instruction] {
        self.code
    }

    /// This filter and the earlier ones, the newest first.
    pub fn chain(&self) -> impl Iterator<Item = &Self> {
        core::iter::successors(Some(self), |filter| filter.earlier)
    }

    /// The size of the chain. It is greater than that of each earlier filter.
    pub fn weight(&self) -> usize {
        self.weight
    }

    /// Whether a filter with this many instructions may follow `earlier`.
    pub fn has_room(earlier: Option<&Self>, instructions: usize) -> bool {
        earlier.map_or(0, Self::weight) + instructions <= PATH_INSTRUCTIONS_MAX
    }

    /// Evaluates the chain, as for a process that has neither a tracer nor a listener. `None` if it allows the call.
    pub fn denial(&self, call: &Call) -> Option<Denial> {
        let is_strict = self.code.is_empty();
        let is_native = call.architecture == AUDIT_ARCH_X86_64;
        if is_strict && is_native && matches!(call.number as usize, READ | WRITE | EXIT | RT_SIGRETURN) {
            return None;
        }
        let mut data = [u64::from(call.architecture) << 32 | u64::from(call.number), call.ip as u64, 0, 0, 0, 0, 0, 0];
        data[2..].copy_from_slice(&call.arguments.map(|argument| argument as u64));
        let results = self.chain().map(|filter| bpf::run(filter.code, &data));
        let result = results.min_by_key(|result| result.cast_signed() >> 16)?;
        let mut info = Info::new(if is_strict { SIGKILL } else { SIGSYS } as i32, SYS_SECCOMP);
        info.error = i32::from(result as u16);
        info.value = data[0];
        info.set_address(call.ip);
        Some(match result >> 16 {
            ALLOW | LOG => return None,
            ERRNO => Denial::Returns(-(info.error.min(ERRNO_MAX) as isize)),
            USER_NOTIF | TRACE => Denial::Returns(ENOSYS),
            TRAP => Denial::Traps(info),
            KILL_THREAD => Denial::KillsThread(info),
            _ => Denial::KillsProcess(info),
        })
    }

    /// Installs the chain in the kernel for the calling thread. That cannot be undone.
    ///
    /// # Errors
    /// The kernel's error. The earlier filters may be installed then.
    pub fn give_to_kernel(&self) -> Result<(), isize> {
        const PR_SET_NO_NEW_PRIVS: usize = 38;
        for filter in (0..self.chain().count()).rev().filter_map(|index| self.chain().nth(index)) {
            let mut result = filter.install();
            if result == EACCES {
                // The thread has dropped the privilege with which it installed the filter.
                // SAFETY: the call has no pointers.
                unsafe { syscall6(PRCTL, PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0, 0) };
                result = filter.install();
            }
            if result != 0 {
                return Err(result);
            }
        }
        Ok(())
    }

    /// Installs this filter alone, with a call that the earlier ones allow.
    fn install(&self) -> isize {
        const SECCOMP_SET_MODE_FILTER: usize = 1;
        const SECCOMP_MODE_FILTER: usize = 2;
        let program = [self.code.len(), self.code.as_ptr().addr()];
        let address = program.as_ptr().expose_provenance();
        for (number, [first, second]) in
            [(SECCOMP, [SECCOMP_SET_MODE_FILTER, 0]), (PRCTL, [PR_SET_SECCOMP, SECCOMP_MODE_FILTER])]
        {
            let call = Call::new(number, &[first, second, address, 0, 0, 0], 0);
            if self.earlier.is_none_or(|earlier| earlier.denial(&call).is_none()) {
                // SAFETY: the kernel reads a `struct sock_fprog`, and the instructions that it points to.
                return unsafe { syscall6(number, first, second, address, 0, 0, 0) };
            }
        }
        EPERM
    }
}

/// Whether `info` comes from a filter's `SECCOMP_RET_TRAP`.
pub fn is_trap(info: &Info) -> bool {
    info.number == SIGSYS as i32 && info.code == SYS_SECCOMP
}

/// Whether the kernel knows this result of a filter, for `SECCOMP_GET_ACTION_AVAIL`.
pub fn is_action(result: u32) -> bool {
    [KILL_PROCESS, KILL_THREAD, TRAP, ERRNO, USER_NOTIF, TRACE, LOG, ALLOW].iter().any(|action| action << 16 == result)
}

/// An instruction in hexadecimal, as it is passed to the starter.
pub fn to_text(instruction: Instruction) -> [u8; 16] {
    let word = u64::from_be_bytes(instruction);
    core::array::from_fn(|index| b"0123456789abcdef"[(word >> (60 - 4 * index)) as usize & 15])
}

/// The inverse of [`to_text`].
pub fn from_text(digits: &[u8; 16]) -> Option<Instruction> {
    u64::from_str_radix(core::str::from_utf8(digits).ok()?, 16).ok().map(u64::to_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::{Call, Denial, Filter, Instruction, from_text, to_text};

    /// A chain of filters that return these results, the oldest first.
    fn chain(results: &[u32]) -> &'static Filter {
        let add = |earlier, result: &u32| {
            let code: Instruction = (u64::from(*result) << 32 | 6).to_le_bytes();
            Some(&*Box::leak(Box::new(Filter::new(Box::leak(Box::new([code])), earlier))))
        };
        results.iter().fold(None, add).unwrap()
    }

    #[test]
    fn the_strictest_action_wins_and_then_the_newest_filter() {
        let denial = |results| chain(results).denial(&Call::new(39, &[0; 6], 0));
        assert!(denial(&[0x7FFF_0000, 0x7FFC_0000]).is_none());
        assert!(matches!(denial(&[0x5_0001, 0x5_0002, 0x7FFF_0000]), Some(Denial::Returns(-2))));
        assert!(matches!(denial(&[0x3_0007, 0x5_0002]), Some(Denial::Traps(info)) if info.error == 7));
        assert!(matches!(denial(&[0x8000_0000, 0]), Some(Denial::KillsProcess(_))));
        assert!(matches!(denial(&[0x1234_0000]), Some(Denial::KillsProcess(_))));
    }

    #[test]
    fn an_instruction_survives_as_text() {
        let instruction = [0x15, 0, 0xFE, 1, 0x3E, 0, 0, 0xC0];
        assert_eq!(&to_text(instruction), b"1500fe013e0000c0");
        assert_eq!(from_text(&to_text(instruction)), Some(instruction));
    }
}
