//! Children that share their parent's memory until they call `execve` or exit: those of `vfork`, and those that glibc
//! spawns by itself, as in `wordexp` and `pidfd_spawn`.
//!
//! The parent thread is suspended meanwhile, and the child runs on its thread-local data. So the runtime treats the
//! child as that thread: the child's system calls and events go into the thread's stream, between a record of the
//! child's id and the record of the `clone`. The program that the child executes is a spawned process of the recording.
//!
//! The child has its own descriptors, signal actions and seccomp filters, and never returns from its last interceptor. The runtime
//! therefore keeps some state separate ([`crate::state::vfork_child`]), and restores the rest when the parent resumes.

use crate::environment::output::fd_table;
use crate::environment::process;
use crate::environment::seccomp::enforcement;
use crate::environment::signals::masks;
use crate::gate::operation::Action;
use crate::gate::replay::syscalls as replayed;
use crate::gate::signals::deferred::Deferred;
use crate::state::control::{self, Mode};
use crate::state::signal_masks::Masks;
use crate::state::slow_path;
use crate::state::thread::{self, Local, Thread};
pub(crate) use crate::state::vfork_child::child;
pub use crate::state::vfork_child::is_child;
use crate::stream::{inputs_file, writer};
use core::cell::Cell;
use relive_sys::abi::tls;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::constants::SIGKILL;
use relive_sys::linux::identity::Identity;
use relive_sys::linux::seccomp::Filter;
use relive_sys::linux::syscall::number::{CLONE, GETPID, SET_TID_ADDRESS, VFORK};
use relive_sys::linux::thread_copy;
use relive_sys::linux::{syscall, syscall_dispatch};

/// What a thread keeps while its child runs in its place.
static SUSPENDED: Local<Suspended> = Local::new(|_| Suspended::default());

#[derive(Default)]
struct Suspended {
    /// Address and length of a mapping that the child uses for `execve`, and that the parent must free.
    mapping: Cell<[usize; 2]>,
    /// Where the kernel stores a pidfd for the parent, or 0.
    pidfd_address: Cell<usize>,
    /// The caller's signal mask, if the runtime has blocked all signals.
    mask: Cell<Option<u64>>,
    parent: Cell<Parent>,
    masks: Masks,
    signals: Cell<Option<Deferred>>,
}

/// The parent's state, which is restored when it resumes.
#[derive(Clone, Copy, Debug, Default)]
struct Parent {
    stack_top: usize,
    stack_left_at: usize,
    frames: usize,
    has_deferred_signal: bool,
    recorded_tid: u32,
    filter: Option<&'static Filter>,
    /// The address that [`keep_tid`] has taken from the kernel.
    tid_address: Option<usize>,
}

/// Hands the parent a mapping to free, in case the child's `execve` succeeds.
pub fn free_after_exec(mapping: [usize; 2]) {
    if is_child() {
        SUSPENDED.of(thread::current()).mapping.set(mapping);
    }
}

/// Prepares the calling thread for a `vfork`. Returns false if it must use `fork` instead, or a seccomp filter
/// denies the call.
pub fn before_vfork() -> bool {
    let left_at = tls::get::<{ tls::OUTER }>();
    runtime_stack::with(|| {
        let Some(thread) = eligible_thread() else { return false };
        if enforcement::denies(VFORK, &[0; 6]) {
            return false;
        }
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

fn eligible_thread() -> Option<&'static Thread> {
    let thread = thread::current_if_known().filter(|_| control::mode() != Mode::Off)?;
    let is_busy = thread.passthrough.get() || thread.vfork.is_running() || thread.forking.get().is_some();
    (!is_busy && !control::quirks().vfork_is_fork).then_some(thread)
}

fn begin(thread: &Thread, stack_left_at: usize, mask: Option<u64>, pidfd_address: usize) {
    Action::CreatesProcess.report();
    let blocked = masks::blocked();
    let parent = Parent {
        stack_top: tls::get::<{ tls::TOP }>(),
        stack_left_at,
        frames: tls::get::<{ tls::FRAMES }>(),
        has_deferred_signal: tls::get::<{ tls::SLOW_PATH }>() & slow_path::SIGNAL != 0,
        recorded_tid: thread.recorded_tid.get(),
        filter: thread.filter.get(),
        tid_address: keep_tid(thread),
    };
    let suspended = SUSPENDED.of(thread);
    suspended.parent.set(parent);
    suspended.mask.set(mask);
    suspended.mapping.set([0; 2]);
    suspended.pidfd_address.set(pidfd_address);
    suspended.signals.set(Some(thread.signals.replace(Deferred::NONE)));
    suspended.masks.copy_from(&thread.masks);
    thread.masks.copy_from(&Masks::new());
    masks::store(blocked);
    thread.vfork.begin(fd_table::low_outputs());
}

/// Keeps the kernel from clearing libc's id of the calling thread, should that be killed while its child runs. The child uses that id
/// when an interceptor looks its function up, and could then not release the dynamic loader's lock. The kernel tells the child
/// of that death instead.
fn keep_tid(thread: &Thread) -> Option<usize> {
    let address = (control::mode() == Mode::Record).then(thread_copy::tid_address).flatten()?;
    set_tid_address(thread.vfork.has_parent.as_ptr().addr());
    Some(address)
}

fn set_tid_address(address: usize) {
    // SAFETY: the address lies in the thread's state, or is the one that the kernel had for this thread.
    unsafe { syscall::syscall6(SET_TID_ADDRESS, address, 0, 0, 0, 0, 0) };
}

/// Sets up a `vfork` child. This is the first thing that the child runs.
pub fn child_started() {
    runtime_stack::with(|| {
        let Some(child) = child() else { return };
        child.identity.set(Identity::of_caller());
        let pid = child.identity.get().pid;
        child.recorded_pid.set(pid);
        if control::has_environment() {
            syscall_dispatch::arm();
            if control::mode() == Mode::Replay {
                child.recorded_pid.set(replayed::take(GETPID).result as u32);
            } else {
                // SAFETY: the record holds no memory.
                unsafe { writer::append_syscall(thread::current(), GETPID, pid as isize, &|_| {}) };
            }
        }
        SUSPENDED.of(thread::current()).mask.get().map(syscall::set_signal_mask);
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
    if child.identity.get().is_caller() {
        return None;
    }
    let parent = SUSPENDED.existing(thread::current())?.parent.get();
    tls::set::<{ tls::TOP }>(parent.stack_top);
    tls::set::<{ tls::OUTER }>(parent.stack_left_at);
    tls::set::<{ tls::FRAMES }>(parent.frames);
    runtime_stack::with(|| finish(thread::current(), result))
}

fn finish(thread: &Thread, result: isize) -> Option<isize> {
    let suspended = SUSPENDED.of(thread);
    let parent = suspended.parent.get();
    let [address, length] = suspended.mapping.get();
    thread.vfork.end();
    if let Some(address) = parent.tid_address {
        set_tid_address(address);
    }
    thread.signals.replace(suspended.signals.take()?);
    thread.masks.copy_from(&suspended.masks);
    thread.recorded_tid.set(parent.recorded_tid);
    thread.filter.set(parent.filter);
    thread.passthrough.set(false);
    if parent.has_deferred_signal {
        slow_path::raise(slow_path::SIGNAL);
    }
    if length > 0 {
        // SAFETY: only the child used the mapping, and it now runs another program or has exited.
        unsafe { syscall::munmap(address, length) };
    }
    inputs_file::forget_file_limit();
    let seen = process::vfork_returned(result, suspended.pidfd_address.get());
    suspended.mask.get().map(syscall::set_signal_mask);
    Some(seen)
}
