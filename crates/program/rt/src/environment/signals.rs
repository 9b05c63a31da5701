//! The program's `rt_sigprocmask`, `rt_sigaction`, `sigaltstack` and `rt_sigreturn`.
//!
//! These calls need special handling for two reasons. When they trap, they must update the frame of the runtime's
//! `SIGSYS` handler, whose state the kernel restores on return. And `SIGSYS` is reserved: if it were blocked, the next
//! trapped call would kill the program.

pub(super) mod after_syscall;
pub mod altstack;
pub(super) mod exec;
pub mod fatal;
pub mod masks;
pub(super) mod pending;

use super::code::{faults, relocated};
use super::dispatch::Trapped;
use crate::state::checked_memory;
use crate::state::control::{self, Mode};
use crate::state::level::is_syscall_level;
use crate::state::thread::{self, Thread};
use relive_patch::syscalls::program_call;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::constants::neg_errno::EFAULT;
use relive_sys::linux::constants::{SIGSYS, SIGTRAP};
use relive_sys::linux::signal::{self, Context, Info};
use relive_sys::linux::syscall;
use relive_sys::linux::syscall::number::{RT_SIGACTION, RT_SIGPROCMASK, RT_SIGRETURN, SIGALTSTACK};
use relive_syscall_table::{Call, SignalMask};

const ACTION_WORDS: usize = 4;
const MASK_BYTES: usize = 8;

/// The mask of the reserved signals, which must never be blocked in the kernel (see `masks`). It includes `SIGTRAP`
/// because any thread may hit a breakpoint of the replay.
pub(super) fn reserved_mask() -> u64 {
    if is_syscall_level() {
        return 0;
    }
    1 << (SIGSYS - 1) | 1 << (SIGTRAP - 1) | faults::reserved_mask()
}

/// Removes the reserved signals from a mask that the program supplied.
pub fn without_reserved(mask: u64) -> u64 {
    if crate::state::control::has_environment() { mask & !reserved_mask() } else { mask }
}

/// A copy of the program's signal set without the reserved signals. It must live while the kernel reads it.
#[derive(Debug, Default)]
pub(super) struct Mask {
    set: u64,
    /// The last argument of `pselect6`: the set's address and size.
    set_and_length: [usize; 2],
}

impl Mask {
    /// Returns the arguments of a call with its temporary mask, if any, replaced by this copy. Handlers that run during
    /// the wait make system calls too, and need the reserved signals.
    pub(super) fn without_reserved(&mut self, row: &Call, arguments: &[usize; 6]) -> [usize; 6] {
        let mut given = *arguments;
        let Some(mask) = row.mask else { return given };
        let index = mask.argument();
        let is_indirect = matches!(mask, SignalMask::Indirect(_));
        let mut address = arguments[index];
        let mut pair = [0u8; 16];
        if is_indirect && address != 0 && checked_memory::read(address, &mut pair) {
            self.set_and_length = [0, 8].map(|at| usize::from_le_bytes(*pair[at..].first_chunk().expect("two words")));
            address = self.set_and_length[0];
        }
        let mut set = [0; MASK_BYTES];
        if address != 0 && checked_memory::read(address, &mut set) {
            self.set = u64::from_le_bytes(set) & !reserved_mask();
            given[index] = (&raw const self.set).addr();
            if is_indirect {
                self.set_and_length[0] = given[index];
                given[index] = self.set_and_length.as_ptr().addr();
            }
        }
        given
    }
}

/// Handles a `SIGSYS` that came from a seccomp filter or a `kill` rather than a trapped call. Returns the handler to
/// run, or 0.
pub(super) fn foreign(info: &mut Info, context: &mut Context) -> usize {
    let is_replayed = thread::current_if_known().is_some_and(|thread| thread.signals.is_sending(SIGSYS));
    // In a replay the parent ends a child with this signal, whatever the child's action is.
    let is_from_parent = control::process_mode() == Mode::Replay && !is_replayed && info.pid as u32 != control::pid();
    if masks::emulated() != 0 && !is_from_parent {
        return faults::forward_to_program(SIGSYS, info, context);
    }
    let default = [0usize; ACTION_WORDS];
    // SAFETY: the kernel reads an action of four words.
    unsafe { syscall::syscall6(RT_SIGACTION, SIGSYS as usize, default.as_ptr().addr(), 0, MASK_BYTES, 0, 0) };
    syscall::tgkill(syscall::getpid(), syscall::gettid(), SIGSYS);
    0
}

/// Handles a trapped system call if it is one of this module's.
///
/// # Safety
/// `context` must be that of a trapped system call.
pub(super) unsafe fn handle_trapped(context: &mut Context) -> Trapped {
    let arguments = context.arguments();
    // SAFETY: guaranteed by the caller.
    unsafe {
        match context.number() {
            RT_SIGRETURN => {
                super::process::setxid::handler_returned();
                relocated::redirect_return(context.stack_pointer() as usize);
                context.leave_handler();
                Trapped::ContextChanged
            }
            RT_SIGPROCMASK => {
                // The `SIGSYS` handler runs with the mask of the interrupted code, and its return restores the
                // context's mask.
                let result = masks::change(&arguments);
                context.mask = signal::mask();
                Trapped::Result(result)
            }
            RT_SIGACTION => Trapped::Result(action(&arguments)),
            SIGALTSTACK => Trapped::Result(stack(context, &arguments)),
            _ => Trapped::NotHandled,
        }
    }
}

/// Like [`handle_trapped`], for a call from a patched site. There is no signal frame, so the kernel's state is changed
/// directly.
///
/// # Safety
/// The arguments must be valid for the system call.
pub(super) unsafe fn handle_patched(number: usize, arguments: &[usize; 6]) -> Option<isize> {
    match number {
        // SAFETY: guaranteed by the caller.
        RT_SIGACTION => Some(unsafe { action(arguments) }),
        // SAFETY: guaranteed by the caller.
        SIGALTSTACK => Some(unsafe { altstack::sigaltstack(runtime_stack::program_stack_pointer(), arguments) }),
        // SAFETY: guaranteed by the caller.
        RT_SIGPROCMASK => Some(unsafe { masks::change(arguments) }),
        _ => None,
    }
}

/// `rt_sigaction`. The program does not see the handler that stands for the default action of a fatal signal.
unsafe fn action(arguments: &[usize; 6]) -> isize {
    let [number, new, old, ..] = *arguments;
    let reserved = masks::of_action(number as u32 as usize) as usize;
    // SAFETY: the program's own call.
    let result = unsafe { exchange_action(arguments) };
    if result == 0 && old != 0 {
        let old = old as *mut [usize; ACTION_WORDS];
        // SAFETY: the call has just written an action there.
        unsafe {
            if let Some([handler, flags, restorer, mask]) = fatal::hidden_action(number as u32, old.read_unaligned()[0])
            {
                old.write_unaligned([handler, flags, restorer, mask | reserved]);
            }
        }
    }
    if result == 0 && new != 0 {
        // SAFETY: the call has just read an action there.
        crate::scheduler::note_action(number as u32, unsafe { (new as *const usize).read_unaligned() });
        fatal::watch(number as u32);
    }
    result
}

/// Sets the action as the program asked, except that its handler does not block the reserved signals.
unsafe fn exchange_action(arguments: &[usize; 6]) -> isize {
    let [number, new, old, bytes, ..] = *arguments;
    let number = number as u32 as usize;
    let mut words = [0u8; ACTION_WORDS * 8];
    let mut given = *arguments;
    let mut set = None;
    if new != 0 && bytes == MASK_BYTES {
        if !checked_memory::read(new, &mut words) {
            return EFAULT;
        }
        let mask = words.last_chunk_mut::<MASK_BYTES>().expect("an action ends in its mask");
        set = Some(u64::from_le_bytes(*mask));
        *mask = (u64::from_le_bytes(*mask) & !reserved_mask()).to_le_bytes();
        given[1] = words.as_ptr().addr();
    }
    let reserved_before = masks::of_action(number);
    let result = if faults::has(number) && bytes == MASK_BYTES {
        faults::action(number, new, old)
    } else {
        // SAFETY: the program's own call, with a copy of its action.
        unsafe { program_call::program_syscall(RT_SIGACTION, &given) }
    };
    if let Some(set) = set.filter(|_| result == 0 && spawn_child().is_none()) {
        masks::set_of_action(number, set);
    }
    if result == 0 && old != 0 && reserved_before != 0 {
        let mask = (old + (ACTION_WORDS - 1) * 8) as *mut u64;
        // SAFETY: the old action has just been written there, and ends in its mask.
        unsafe { mask.write_unaligned(mask.read_unaligned() | reserved_before) };
    }
    result
}

/// The calling thread's state, if the caller is a child of `posix_spawn` or `vfork`. That child has its own actions in
/// the kernel, but shares the runtime's tables with its parent.
pub(super) fn spawn_child() -> Option<&'static Thread> {
    let is_child =
        |thread: &&Thread| thread.vfork.is_running() || thread.passthrough.get() && !control::identity().is_caller();
    thread::current_if_known().filter(is_child)
}

/// A trapped `sigaltstack`. Also updates the context, because returning from the `SIGSYS` handler restores the stack
/// saved there.
unsafe fn stack(context: &mut Context, arguments: &[usize; 6]) -> isize {
    // SAFETY: the program's own call.
    let result = unsafe { altstack::sigaltstack(Some(context.stack_pointer() as usize), arguments) };
    if result == 0 && arguments[0] != 0 {
        context.set_altstack(altstack::kernel_stack());
    }
    result
}
