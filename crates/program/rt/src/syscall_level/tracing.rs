//! `ptrace` in a child that shares its parent's memory, as far as it stops the parent's threads and reads their registers.
//!
//! The leak check of `AddressSanitizer` does that. Those threads are waiting for their turns anyway, so the kernel is not asked.

use super::is_replay;
use super::memory::{Outcome, load, store, store_wanted};
use super::task::Task;
use crate::gate::replay::syscalls as replayed;
use crate::scheduler::direct;
use crate::state::{checked_memory, thread};
use crate::stream::writer;
use relive_dbi::Context;
use relive_sys::linux::constants::SIGSTOP;
use relive_sys::linux::constants::neg_errno::{EFAULT, EINVAL, EPERM, ESRCH};
use relive_sys::linux::syscall::number::{PTRACE, WAIT4};

const GETREGS: usize = 12;
const ATTACH: usize = 16;
const DETACH: usize = 17;
const GETREGSET: usize = 0x4204;
const NT_PRSTATUS: usize = 1;
const NT_FPREGSET: usize = 2;
/// The sizes of `user_regs_struct` and `user_fpregs_struct`.
const GENERAL_WORDS: usize = 27;
const VECTOR_WORDS: usize = 64;

/// Whether a thread is traced.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Traced {
    #[default]
    No,
    /// Its tracer has not waited for the stop yet.
    Stopping,
    Stopped,
}

fn thread_with_id(tid: usize) -> Option<&'static Task> {
    Task::live().find(|task| task.state.tid.get() == tid as u32 && !task.state.is_process.get())
}

/// Emulates a call of `tracer`. Returns `None` if the call is another one.
pub(super) fn call(tracer: &Task, number: usize, arguments: &[usize; 6]) -> Option<Outcome> {
    let [first, second, third, fourth, ..] = *arguments;
    match number {
        _ if !tracer.state.is_process.get() => None,
        PTRACE if matches!(first, ATTACH | DETACH | GETREGS | GETREGSET) => {
            // The thread may have exited since the tracer has listed it.
            Some(thread_with_id(second).ok_or(ESRCH).and_then(|target| request(target, first, third, fourth)))
        }
        WAIT4 => {
            let target = thread_with_id(first).filter(|target| target.traced.get() == Traced::Stopping)?;
            target.traced.set(Traced::Stopped);
            Some(store_wanted(second, &(SIGSTOP << 8 | 0x7F)).map(|_| target.state.tid.get() as isize))
        }
        _ => None,
    }
}

fn request(target: &Task, request: usize, address: usize, data: usize) -> Outcome {
    match (request, target.traced.get()) {
        (ATTACH, Traced::No) => target.traced.set(Traced::Stopping),
        (ATTACH, _) => return Err(EPERM),
        (_, Traced::No) => return Err(ESRCH),
        (DETACH, _) => target.traced.set(Traced::No),
        (GETREGS, _) => return store(data, &as_recorded(|| general_registers(target))),
        _ if address == NT_PRSTATUS => return store_set(data, &as_recorded(|| general_registers(target))),
        _ if address == NT_FPREGSET => return store_set(data, &as_recorded(|| vector_registers(target))),
        _ => return Err(EINVAL),
    }
    direct::keep_run(thread::current(), Task::live().any(|task| task.traced.get() != Traced::No));
    Ok(0)
}

/// Fills as much of the `iovec` at `address` as `words` has, and sets its length.
fn store_set(address: usize, words: &[u64]) -> Outcome {
    let [base, room]: [usize; 2] = load(address)?;
    // SAFETY: the words are viewed as their bytes.
    let bytes = unsafe { core::slice::from_raw_parts(words.as_ptr().cast::<u8>(), size_of_val(words).min(room)) };
    if checked_memory::write(base, bytes) { store(address, &[base, bytes.len()]) } else { Err(EFAULT) }
}

/// The registers that a thread no longer needs may have other values in a replay.
fn as_recorded<const N: usize>(read: impl FnOnce() -> [u64; N]) -> [u64; N] {
    let mut words = if is_replay() { [0; N] } else { read() };
    let (address, bytes) = (words.as_mut_ptr().expose_provenance(), size_of_val(&words));
    // SAFETY: the data is a local that consists of integers.
    unsafe {
        if is_replay() {
            let mut filler = replayed::take(PTRACE).filler().as_new();
            filler.fill(address, bytes);
            filler.finish(PTRACE);
        } else {
            writer::append_syscall(thread::current(), PTRACE, 0, &|visit| visit(address, bytes));
        }
    }
    words
}

fn general_registers(target: &Task) -> [u64; GENERAL_WORDS] {
    const CODE_SEGMENT: u64 = 0x33;
    const STACK_SEGMENT: u64 = 0x2B;
    let [context, _] = target.thread().serial.register_addresses();
    // SAFETY: the thread has no run, so its registers are in its spill area, which is never freed.
    let Context { general, flags, ip } = unsafe { *(context as *const Context) };
    let [rax, rcx, rdx, rbx, rsp, rbp, rsi, rdi, r8, r9, r10, r11, r12, r13, r14, r15] = general;
    let mut words = [0; GENERAL_WORDS];
    words[..16].copy_from_slice(&[r15, r14, r13, r12, rbp, rbx, r11, r10, r9, r8, rax, rcx, rdx, rsi, rdi, u64::MAX]);
    words[16..22].copy_from_slice(&[ip, CODE_SEGMENT, flags, rsp, STACK_SEGMENT, target.block.program_fs.get()]);
    words
}

fn vector_registers(target: &Task) -> [u64; VECTOR_WORDS] {
    let [_, vectors] = target.thread().serial.register_addresses();
    // SAFETY: as for the general registers. An `xsave` image begins with this structure.
    unsafe { *(vectors as *const [u64; VECTOR_WORDS]) }
}
