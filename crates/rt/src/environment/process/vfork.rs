//! Children that share their parent's memory until they call `execve` or exit: those of `vfork`, and those that glibc
//! spawns by itself, as in `wordexp` and `pidfd_spawn`.
//!
//! The parent thread is suspended meanwhile, and the child runs on its thread-local data. So the runtime treats the
//! child as that thread: the child's system calls and events go into the thread's stream, between a record of the
//! child's id and the record of the `clone`. The program that the child executes is a spawned process of the recording.
//!
//! The child has its own descriptors and signal actions, and never returns from its last interceptor. [`Child`] holds
//! what the runtime must therefore keep separate or restore.

use crate::environment::output::fd_table;
use crate::environment::process;
use crate::environment::signals::masks;
use crate::gate::replay::syscalls as replayed;
use crate::gate::signals::deferred::Deferred;
use crate::state::control::{self, Mode};
use crate::state::slow_path;
use crate::state::thread::{self, Thread};
use crate::stream::{inputs_file, writer};
use crate::tools::races;
use core::sync::atomic::{AtomicU32, Ordering};
use relive_sys::abi::tls;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::constants::SIGKILL;
use relive_sys::linux::syscall::number::{CLONE, GETPID};
use relive_sys::linux::{syscall, syscall_dispatch};
use relive_trace::layout::VFORK_SINCE;

/// The number of running `vfork` children. It keeps the test for one out of hot paths.
static RUNNING: AtomicU32 = AtomicU32::new(0);

/// The state of a thread whose child is running in its place.
#[derive(Debug)]
pub struct Child {
    /// The child's process id; 0 until it runs.
    pub(crate) pid: u32,
    /// The id that the program sees.
    pub(crate) recorded_pid: u32,
    /// For each low descriptor of the child, which output of the session it is.
    pub(crate) outputs: [u8; 64],
    /// Address and length of a mapping that the child uses for `execve`, and that the parent must free.
    mapping: [usize; 2],
    /// Where the kernel stores a pidfd for the parent, or 0.
    pidfd_address: usize,
    /// The caller's signal mask, if the runtime has blocked all signals.
    mask: Option<u64>,
    parent: Parent,
}

/// The parent's state, which is restored when it resumes.
#[derive(Debug)]
struct Parent {
    stack_top: usize,
    stack_left_at: usize,
    frames: usize,
    signals: Deferred,
    has_deferred_signal: bool,
    recorded_tid: u32,
}

/// The state of the calling child, or `None` for any other caller.
#[inline]
pub(crate) fn child() -> Option<&'static mut Child> {
    if RUNNING.load(Ordering::Relaxed) == 0 {
        return None;
    }
    thread::current_if_known()?.vfork.as_mut()
}

/// Whether the caller is a `vfork` child.
#[inline]
pub fn is_child() -> bool {
    child().is_some()
}

/// The kernel's id of the process that the calling thread's state belongs to.
pub(crate) fn current_pid() -> u32 {
    child().map_or_else(control::pid, |child| child.pid)
}

/// Hands the parent a mapping to free, in case the child's `execve` succeeds.
pub fn free_after_exec(mapping: [usize; 2]) {
    if let Some(child) = child() {
        child.mapping = mapping;
    }
}

/// Prepares the calling thread for a `vfork`. Returns false if it must use `fork` instead.
pub fn before_vfork() -> bool {
    let left_at = tls::get::<{ tls::OUTER }>();
    runtime_stack::with(|| {
        let Some(thread) = eligible_thread() else { return false };
        let mask = syscall::block_signals();
        begin(thread, left_at, Some(mask), 0);
        true
    })
}

/// Like [`before_vfork`], for a `clone` of glibc, which has blocked all signals. `left_at` is where the caller left the
/// program's stack, or 0.
pub(crate) fn before_clone(left_at: usize, pidfd_address: usize) -> bool {
    eligible_thread().map(|thread| begin(thread, left_at, None, pidfd_address)).is_some()
}

fn eligible_thread() -> Option<&'static mut Thread> {
    let thread = thread::current_if_known().filter(|_| control::mode() != Mode::Off)?;
    let is_busy = thread.passthrough || thread.vfork.is_some() || thread.forking.is_some();
    (!is_busy && control::format_is_at_least(VFORK_SINCE)).then_some(thread)
}

fn begin(thread: &mut Thread, stack_left_at: usize, mask: Option<u64>, pidfd_address: usize) {
    races::creates_process();
    let blocked = masks::blocked();
    let parent = Parent {
        stack_top: tls::get::<{ tls::TOP }>(),
        stack_left_at,
        frames: tls::get::<{ tls::FRAMES }>(),
        signals: core::mem::replace(&mut thread.signals, Deferred::NONE),
        has_deferred_signal: tls::get::<{ tls::SLOW_PATH }>() & slow_path::SIGNAL != 0,
        recorded_tid: thread.recorded_tid,
    };
    masks::store(blocked);
    let outputs = fd_table::low_outputs();
    thread.vfork = Some(Child { pid: 0, recorded_pid: 0, outputs, mapping: [0; 2], pidfd_address, mask, parent });
    RUNNING.fetch_add(1, Ordering::Relaxed);
}

/// Sets up a `vfork` child. This is the first thing that the child runs.
pub fn child_started() {
    runtime_stack::with(|| {
        let Some(child) = child() else { return };
        child.pid = syscall::getpid();
        child.recorded_pid = child.pid;
        if control::has_environment() {
            syscall_dispatch::arm();
            if control::mode() == Mode::Replay {
                child.recorded_pid = replayed::take(GETPID).result as u32;
            } else {
                // SAFETY: the record holds no memory.
                unsafe { writer::append_syscall(thread::current(), GETPID, child.pid as isize, &|_| {}) };
            }
        }
        child.mask.map(syscall::set_signal_mask);
    });
}

/// Ends the calling `vfork` child in a replay if it has no records left: a signal killed it, or it was never created.
pub(crate) fn end_child_if_complete() {
    if is_child() && replayed::is_next(CLONE) {
        end_child();
    }
}

/// Ends the calling child without running any code of the parent's process.
pub(crate) fn end_child() -> ! {
    syscall::tgkill(syscall::getpid(), syscall::gettid(), SIGKILL);
    syscall::exit_group(0)
}

/// The parent resumes with the system call's `result`. Returns the result as the program sees it, or `None` if the
/// thread had no such child.
pub fn parent_resumed(result: isize) -> Option<isize> {
    let child = child()?;
    // The caller is the `vfork` child itself, resuming after a child that glibc's `posix_spawn` created for it.
    if child.pid == syscall::getpid() {
        return None;
    }
    tls::set::<{ tls::TOP }>(child.parent.stack_top);
    tls::set::<{ tls::OUTER }>(child.parent.stack_left_at);
    tls::set::<{ tls::FRAMES }>(child.parent.frames);
    runtime_stack::with(|| finish(thread::current(), result))
}

fn finish(thread: &mut Thread, result: isize) -> Option<isize> {
    let Child { mapping: [address, length], pidfd_address, mask, parent, .. } = thread.vfork.take()?;
    RUNNING.fetch_sub(1, Ordering::Relaxed);
    (thread.signals, thread.recorded_tid, thread.passthrough) = (parent.signals, parent.recorded_tid, false);
    if parent.has_deferred_signal {
        slow_path::raise(slow_path::SIGNAL);
    }
    if length > 0 {
        // SAFETY: only the child used the mapping, and it now runs another program or has exited.
        unsafe { syscall::munmap(address, length) };
    }
    inputs_file::forget_file_limit();
    let seen = process::vfork_returned(result, pidfd_address);
    mask.map(syscall::set_signal_mask);
    Some(seen)
}

/// Makes a fork child forget the `vfork` children of its parent's threads, and that its parent may be one.
pub(crate) fn reset_after_fork(thread: &mut Thread) {
    thread.vfork = None;
    RUNNING.store(0, Ordering::Relaxed);
}
