//! Recreates a thread in a fork child, which has the memory of all threads but only the one that forked.
//!
//! The thread saves its [`KernelState`] and calls [`suspend`]. While it waits in there, another thread forks. The child
//! calls [`resume`], and `suspend` returns a second time, in a new thread.

use super::constants::{ARCH_SET_GS, CLONE_THREAD, CLONE_VM, PR_SET_NAME};
use super::syscall::number::{
    ARCH_PRCTL, CLONE, GET_ROBUST_LIST, PRCTL, SET_ROBUST_LIST, SET_TID_ADDRESS, SIGALTSTACK,
};
use super::syscall::syscall6;
use crate::linux::constants::{ARCH_GET_GS, ARCH_SET_FS, PR_GET_TID_ADDRESS};
use core::arch::naked_asm;

const PR_GET_NAME: usize = 16;
/// `CLONE_FS`, `CLONE_FILES`, `CLONE_SIGHAND`, `CLONE_SYSVSEM` and `CLONE_SETTLS`.
const AS_IN_PTHREADS: usize = 0x200 | 0x400 | 0x800 | 0x4_0000 | 0x8_0000;
const ROBUST_HEAD_BYTES: usize = 24;

/// What the kernel keeps for a thread, and a new thread does not inherit. The signal mask is left to the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KernelState {
    gs_base: usize,
    altstack: [usize; 3],
    robust_list: usize,
    tid_address: usize,
    name: [u8; 16],
}

/// The word that the kernel clears when the calling thread exits. libc keeps the thread's id there. Returns `None` on a
/// kernel without `CONFIG_CHECKPOINT_RESTORE`.
pub fn tid_address() -> Option<usize> {
    let mut address = 0usize;
    // SAFETY: the kernel writes one word.
    (unsafe { syscall6(PRCTL, PR_GET_TID_ADDRESS, (&raw mut address).addr(), 0, 0, 0, 0) } == 0).then_some(address)
}

/// The head of the calling thread's list of robust mutexes, or 0.
pub fn robust_list() -> usize {
    let [mut head, mut bytes] = [0usize; 2];
    // SAFETY: the kernel writes the two words.
    unsafe { syscall6(GET_ROBUST_LIST, 0, (&raw mut head).addr(), (&raw mut bytes).addr(), 0, 0, 0) };
    head
}

/// Gives the calling thread another thread's thread-local storage.
///
/// # Safety
/// `fs_base` must be the thread pointer of a thread that no longer uses it.
pub unsafe fn set_thread_pointer(fs_base: usize) {
    // SAFETY: guaranteed by the caller.
    unsafe { syscall6(ARCH_PRCTL, ARCH_SET_FS, fs_base, 0, 0, 0, 0) };
}

/// The name of the calling thread, padded with zeroes.
pub fn name() -> Option<[u8; 16]> {
    let mut name = [0; 16];
    // SAFETY: the kernel writes 16 bytes.
    (unsafe { syscall6(PRCTL, PR_GET_NAME, name.as_mut_ptr().addr(), 0, 0, 0, 0) } == 0).then_some(name)
}

impl KernelState {
    /// The state of the calling thread, if the kernel reports all of it.
    pub fn save() -> Option<Self> {
        let (mut gs_base, mut altstack, name) = (0usize, [0usize; 3], name()?);
        // SAFETY: each buffer has the size that its call writes.
        let results = unsafe {
            [
                syscall6(ARCH_PRCTL, ARCH_GET_GS, (&raw mut gs_base).addr(), 0, 0, 0, 0),
                syscall6(SIGALTSTACK, 0, altstack.as_mut_ptr().addr(), 0, 0, 0, 0),
            ]
        };
        let state = Self { gs_base, altstack, robust_list: robust_list(), tid_address: tid_address()?, name };
        (results == [0; 2]).then_some(state)
    }

    /// Gives the calling thread this state.
    ///
    /// # Safety
    /// The calling thread must be the copy of the one that saved it.
    pub unsafe fn restore(&self) {
        // SAFETY: the addresses were valid for the saved thread, whose memory this process has.
        unsafe {
            syscall6(ARCH_PRCTL, ARCH_SET_GS, self.gs_base, 0, 0, 0, 0);
            syscall6(SIGALTSTACK, self.altstack.as_ptr().addr(), 0, 0, 0, 0, 0);
            syscall6(SET_ROBUST_LIST, self.robust_list, ROBUST_HEAD_BYTES, 0, 0, 0, 0);
            syscall6(SET_TID_ADDRESS, self.tid_address, 0, 0, 0, 0, 0);
            syscall6(PRCTL, PR_SET_NAME, self.name.as_ptr().addr(), 0, 0, 0, 0);
        }
    }
}

/// Calls `wait(stack, data)` and returns `false`. A thread that [`resume`] starts with that `stack` returns `true`.
#[unsafe(naked)]
pub extern "C" fn suspend(wait: extern "C" fn(stack: usize, data: usize), data: usize) -> bool {
    naked_asm!(
        "push rbp; push rbx; push r12; push r13; push r14; push r15; push rax",
        "mov rax, rdi",
        "mov rdi, rsp",
        "call rax",
        "xor eax, eax",
        "jmp {leave}",
        leave = sym leave_suspend,
    )
}

#[unsafe(naked)]
extern "C" fn leave_suspend() {
    naked_asm!("pop rcx; pop r15; pop r14; pop r13; pop r12; pop rbx; pop rbp", "ret")
}

/// Starts a thread that returns from [`suspend`]. Returns its id, or a negative error number.
///
/// # Safety
/// This process must have been forked while the thread with the thread pointer `fs_base` was in the `wait` that got
/// `stack`. Each thread may be resumed once.
#[unsafe(naked)]
pub unsafe extern "C" fn resume(stack: usize, fs_base: usize) -> isize {
    naked_asm!(
        "mov r8, rsi",
        "mov rsi, rdi",
        "mov edi, {flags}",
        "mov eax, {clone}",
        "syscall",
        "test rax, rax",
        "jz 2f",
        "ret",
        "2: inc eax",
        "jmp {leave}",
        flags = const CLONE_VM as usize | CLONE_THREAD | AS_IN_PTHREADS,
        clone = const CLONE,
        leave = sym leave_suspend,
    )
}

#[cfg(test)]
mod tests {
    use super::{KernelState, resume, suspend};
    use crate::abi::tls::thread_pointer;
    use crate::linux::syscall::number::{FORK, WAIT4};
    use crate::linux::syscall::{self, syscall6};
    use core::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    #[test]
    fn a_suspended_thread_continues_in_a_fork_child_with_its_state() {
        static STACK: AtomicUsize = AtomicUsize::new(0);
        static POINTER: AtomicUsize = AtomicUsize::new(0);
        extern "C" fn wait(stack: usize, _: usize) {
            POINTER.store(thread_pointer(), SeqCst);
            STACK.store(stack, SeqCst);
            while STACK.load(SeqCst) != 0 {
                syscall::sched_yield();
            }
        }
        let other = std::thread::spawn(|| {
            let (state, pointer, secret) = (KernelState::save().unwrap(), thread_pointer(), core::hint::black_box(42));
            if suspend(wait, 0) {
                // SAFETY: this is the copy.
                unsafe { state.restore() };
                let is_same = KernelState::save() == Some(state) && thread_pointer() == pointer;
                syscall::exit_group(if is_same { secret } else { 1 });
            }
        });
        while STACK.load(SeqCst) == 0 {
            syscall::sched_yield();
        }
        let mut status = 0;
        // SAFETY: the child makes only system calls, and the other thread is suspended.
        unsafe {
            let child = syscall6(FORK, 0, 0, 0, 0, 0, 0);
            if child == 0 {
                if resume(STACK.load(SeqCst), POINTER.load(SeqCst)) > 0 {
                    std::thread::sleep(std::time::Duration::from_mins(1));
                }
                syscall::exit_group(2);
            }
            syscall6(WAIT4, child as usize, (&raw mut status).addr(), 0, 0, 0, 0);
        }
        STACK.store(0, SeqCst);
        other.join().unwrap();
        assert_eq!(status, 42 << 8);
    }
}
