//! Lets the runtime open files in a process that has used up its file descriptors.
//!
//! The work runs in a short-lived helper process that shares the caller's memory and has a copy of its descriptor
//! table. The helper makes room in that copy, so the program loses no descriptor and its limit stays as it is.

use crate::linux::constants::WCLONE;
use crate::linux::constants::neg_errno::EMFILE;
use crate::linux::syscall::number::{CLONE, EVENTFD2, EXIT, WAIT4};
use crate::linux::syscall::{self, syscall6};

/// How many files the runtime has open at once for one task, at most.
const NEEDED: usize = 2;

/// Whether the calling process can open the files of one task.
pub fn are_available() -> bool {
    const EFD_CLOEXEC: usize = 0o200_0000;
    // SAFETY: the call takes no pointers.
    let probes = [(); NEEDED].map(|()| unsafe { syscall6(EVENTFD2, 0, EFD_CLOEXEC, 0, 0, 0, 0) });
    probes.into_iter().filter_map(|probe| u32::try_from(probe).ok()).for_each(syscall::close);
    !probes.contains(&EMFILE)
}

/// Runs `task` where it can open files: directly if possible, else in the helper. Returns `None` if no helper could be
/// made.
///
/// The task must close what it opens, and must not depend on its process id.
pub fn run<R>(task: impl FnOnce() -> R) -> Option<R> {
    if are_available() { Some(task()) } else { in_helper(task) }
}

fn in_helper<R>(task: impl FnOnce() -> R) -> Option<R> {
    let (mut task, mut result) = (Some(task), None);
    let mut body = || {
        let limit = u32::try_from(syscall::descriptor_limit()).unwrap_or(u32::MAX);
        (limit.saturating_sub(NEEDED as u32)..limit).for_each(syscall::close);
        result = task.take().map(|task| task());
    };
    // A handler must not run in the helper.
    let mask = syscall::block_signals();
    let helper = clone_and_call(&mut body);
    if helper > 0 {
        // SAFETY: the call is given no pointers.
        unsafe { syscall6(WAIT4, helper as usize, 0, WCLONE, 0, 0, 0) };
    }
    syscall::set_signal_mask(mask);
    result
}

/// Calls `body` in a child that sends no `SIGCHLD`, and returns the child's id after it has ended.
fn clone_and_call<F: FnMut()>(body: &mut F) -> isize {
    const CLONE_VM_AND_VFORK: usize = 0x4100;
    extern "C" fn call<F: FnMut()>(body: &mut F) {
        body();
    }
    let result: isize;
    // SAFETY: the caller is suspended until the child ends, so the child may use its thread-local data and the stack
    // below its red zone. The child never leaves this block.
    unsafe {
        core::arch::asm!(
            "syscall",
            "test rax, rax",
            "jnz 2f",
            "sub rsp, 256",
            "and rsp, -16",
            "mov rdi, r9",
            "call {call}",
            "mov eax, {exit}",
            "xor edi, edi",
            "syscall",
            "2:",
            call = sym call::<F>,
            exit = const EXIT,
            inlateout("rax") CLONE => result,
            in("rdi") CLONE_VM_AND_VFORK,
            in("rsi") 0usize,
            in("r9") core::ptr::from_mut(body),
            out("rcx") _,
            out("r11") _,
        );
    }
    result
}

#[cfg(test)]
mod tests {
    use super::{in_helper, run};
    use crate::linux::syscall;

    #[test]
    fn a_helper_is_another_process_that_shares_memory() {
        let mut shared = 0;
        let helper = in_helper(|| {
            shared = 7;
            syscall::getpid()
        });
        assert!(helper.is_some_and(|pid| pid != syscall::getpid() && !syscall::process_exists(pid)));
        assert_eq!((shared, run(syscall::getpid)), (7, Some(syscall::getpid())));
    }
}
