//! Decides when a recorded process needs ticks. A replay follows the record, so a new rule needs no new trace format.

use super::super::actions::{Action, Actions};
use super::super::memory::load;
use super::super::task::Task;
use super::{RESERVED, traps};
use crate::scheduler;
use crate::state::shared_mappings;
use core::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use relive_dbi::Context;
use relive_sys::linux::constants::{
    CLONE_THREAD, CLONE_VFORK, MAP_ANONYMOUS, MAP_PRIVATE, MAP_TYPE, PROT_EXEC, PROT_READ, PROT_WRITE, SIG_IGN,
};
use relive_sys::linux::signal::numbers;
use relive_sys::linux::syscall::number::{
    ALARM, CLONE, CLONE3, MADVISE, MMAP, MPROTECT, MREMAP, PERSONALITY, PKEY_MPROTECT, RT_SIGACTION, SHMAT,
};
use relive_sys::linux::syscall::syscall6;

const CLONE_VM: usize = 0x100;
const READ_IMPLIES_EXEC: usize = 0x40_0000;
/// The translator handles such an instruction in a hundredth of the time of its trap.
const TRAPS_MAX: u32 = 4000;

static IS_PULLED: AtomicBool = AtomicBool::new(false);
static TRAPS: AtomicU32 = AtomicU32::new(0);

/// Makes the process count ticks from its next anchor on.
pub(super) fn pull() {
    IS_PULLED.store(true, Relaxed);
}

/// Called at the trap of a nondeterministic instruction.
pub(super) fn count_trap() {
    if TRAPS.fetch_add(1, Relaxed) == TRAPS_MAX {
        pull();
    }
}

/// Called before the first instruction of an image.
pub(super) fn check_image(task: &Task) {
    let is_ignored = |signal| Actions::of(task).get(signal).handler == SIG_IGN;
    // SAFETY: this argument only queries the personality.
    let personality = unsafe { syscall6(PERSONALITY, u32::MAX as usize, 0, 0, 0, 0, 0) };
    if personality as usize & READ_IMPLIES_EXEC != 0 || numbers(RESERVED).any(is_ignored) {
        pull();
    }
}

/// Called before a system call.
pub(super) fn check_call(number: usize, arguments: &[usize; 6]) {
    let [first, second, protection, flags, ..] = *arguments;
    let runs_beside = |flags: usize| flags & CLONE_THREAD != 0 || flags & (CLONE_VM | CLONE_VFORK) == CLONE_VM;
    let is_code = protection & PROT_EXEC != 0;
    let is_trigger = match number {
        CLONE => runs_beside(first),
        CLONE3 => load(first).is_ok_and(runs_beside),
        // Its signals may interrupt the program anywhere.
        _ if scheduler::arms_timer(number) => number != ALARM || first != 0,
        // Only code that comes from a file, and can be read but not changed, gets its traps.
        MMAP if is_code => {
            protection & (PROT_READ | PROT_WRITE) != PROT_READ || flags & (MAP_TYPE | MAP_ANONYMOUS) != MAP_PRIVATE
        }
        MPROTECT | PKEY_MPROTECT => is_code || traps::are_in(first, second),
        MREMAP | MADVISE => traps::are_in(first, second),
        SHMAT => true,
        PERSONALITY => first as u32 != u32::MAX && first & READ_IMPLIES_EXEC != 0,
        RT_SIGACTION if numbers(RESERVED).any(|signal| signal == first as u32) => {
            load::<Action>(second).is_ok_and(|action| action.handler == SIG_IGN)
        }
        _ => false,
    };
    if is_trigger {
        pull();
    }
}

/// Whether the process needs ticks now.
pub(super) fn has_come(task: &Task, context: &Context) -> bool {
    IS_PULLED.load(Relaxed)
        || shared_mappings::has_shared_memory()
        // The kernel must keep it pending.
        || task.has_blocked_signal()
        || context.flags & Context::TRAP_FLAG != 0
}
