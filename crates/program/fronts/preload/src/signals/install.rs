//! Interceptors of `sigaction`, `signal` and the older functions that install handlers.
//!
//! libc's `signal` calls its internal `sigaction`, which bypasses the interceptor, and does not set `SA_SIGINFO`. So
//! the older functions are reimplemented here on top of `sigaction`.

use super::{DISPOSITIONS, HAS_HANDLERS, SA_NODEFER, SA_RESETHAND, SIGNALS, on_signal};
use crate::real::{self, Real, in_time, set_errno};
use core::ffi::c_int;
use core::sync::atomic::{AtomicU64, Ordering};
use relive_rt::environment::process::vfork;
use relive_rt::environment::signals::fatal;
use relive_rt::gate::steering::steering;
use relive_rt::gate::{operation, replay};
use relive_rt::state::{control, opaque};
use relive_rt::{Mode, mode};
use relive_sys::linux::constants::errno::EINVAL;
use relive_sys::linux::constants::{self, SIG_DFL, SIG_IGN};
use relive_sys::{detour, front};

/// glibc's `struct sigaction`.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub(crate) struct Action {
    handler: usize,
    mask: [u64; 16],
    flags: u32,
    /// Explicit padding, because it is copied to the program too.
    gap: u32,
    restorer: usize,
}

const _: () = assert!(size_of::<Action>() == 152);

const SIG_HOLD: usize = 2;
const SIG_ERR: usize = usize::MAX;
const SA_SIGINFO: u32 = constants::SA_SIGINFO as u32;
const SA_RESTART: u32 = constants::SA_RESTART as u32;

impl Action {
    const fn new(handler: usize, flags: u32) -> Self {
        Self { handler, mask: [0; 16], flags, gap: 0, restorer: 0 }
    }
}

fn ours() -> usize {
    on_signal as *const () as usize
}

front!(
    /// `sigaction`
    sigaction,
    3,
    sigaction_front
);
front!(
    /// `__sigaction`
    __sigaction,
    3,
    sigaction_front
);

unsafe extern "C" fn sigaction_front(number: c_int, new: *const Action, old: *mut Action, _pc: usize) -> c_int {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    unsafe { act(number, new.as_ref(), old.as_mut()) }
}

/// Implements `sigaction`. The kernel gets the runtime's trampoline in place of the program's handler.
fn act(number: c_int, new: Option<&Action>, old: Option<&mut Action>) -> c_int {
    let forward = |new: Option<&Action>, old: &mut Action| {
        let new = new.map_or(core::ptr::null(), core::ptr::from_ref);
        // SAFETY: `new` is null or a readable action, and `old` is writable.
        unsafe { real::sigaction(number, new.cast_mut().cast(), core::ptr::from_mut(old).cast()) }
    };
    let mut before = Action::new(SIG_DFL, 0);
    let index = number as usize;
    let program = DISPOSITIONS.get(index).map(|w| (w.handler.load(Ordering::Acquire), w.flags.load(Ordering::Acquire)));
    let result = match new {
        // The table of handlers belongs to the parent.
        _ if vfork::is_child() => forward(new, &mut before),
        Some(action) if index < SIGNALS && action.handler > SIG_IGN && (opaque::is_on() || mode() != Mode::Off) => {
            let wanted = &DISPOSITIONS[index];
            // The program may reinstall a handler of the MPI library that it replaced earlier.
            let is_mpi_library = steering().is_library(action.handler);
            wanted.is_mpi_library.store(is_mpi_library, Ordering::Relaxed);
            HAS_HANDLERS.fetch_or(!is_mpi_library, Ordering::Relaxed);
            operation::Action::InstallsHandler(number as u32).report();
            // Update the table before the kernel, because a signal may arrive at once.
            wanted.handler.store(action.handler, Ordering::Release);
            wanted.flags.store(action.flags, Ordering::Release);
            let flags = (action.flags | SA_SIGINFO) & !SA_RESETHAND;
            let result = forward(Some(&Action { handler: ours(), flags, ..*action }), &mut before);
            if let (true, Some((handler, flags))) = (result != 0, program) {
                wanted.handler.store(handler, Ordering::Release);
                wanted.flags.store(flags, Ordering::Release);
            }
            result
        }
        other => forward(other, &mut before),
    };
    // Where system calls are intercepted, `rt_sigaction` has done this.
    if result == 0 && !control::has_environment() {
        if let Some([handler, flags, restorer, mask]) = fatal::hidden_action(number as u32, before.handler) {
            before = Action { restorer, ..Action::new(handler, flags as u32) };
            before.mask[0] = mask as u64;
        }
        fatal::watch(number as u32);
    }
    if let (0, Some(old)) = (result, old) {
        *old = before;
        // The kernel fills only the first word of the mask. libc leaves garbage from the runtime's stack in the others.
        old.mask[1..].fill(0);
        if let (true, Some((handler, flags))) = (before.handler == ours(), program) {
            (old.handler, old.flags) = (handler, flags | before.flags & SA_RESTART);
        }
    }
    if mode() == Mode::Replay {
        replay::deliver_async();
    }
    result
}

/// Resets the handler to the default, as `SA_RESETHAND` requires.
pub(super) fn reset(number: c_int) {
    let mut action = Action::new(SIG_DFL, 0);
    if !control::quirks().drops_reserved_signals {
        // The kernel resets only the handler.
        act(number, None, Some(&mut action));
        action.handler = SIG_DFL;
    }
    act(number, Some(&action), None);
}

/// Whether the program has a handler for this signal.
pub(super) fn is_handled(number: c_int) -> bool {
    let mut now = Action::new(SIG_DFL, 0);
    act(number, None, Some(&mut now)) == 0 && now.handler > SIG_IGN && !steering().is_library(now.handler)
}

unsafe fn simple(number: c_int, action: &Action) -> usize {
    let mut old = Action::new(SIG_DFL, 0);
    if act(number, Some(action), Some(&mut old)) == 0 { old.handler } else { SIG_ERR }
}

fn refuse_invalid(number: c_int, handler: usize) -> bool {
    let invalid = handler == SIG_ERR || !(1..SIGNALS as c_int).contains(&number);
    if invalid {
        set_errno(EINVAL);
    }
    invalid
}

/// The signals for which `siginterrupt` has turned the restart of system calls off. libc's own set is private.
static INTERRUPTING: AtomicU64 = AtomicU64::new(0);
static SIGINTERRUPT: Real = Real::new(c"siginterrupt", None);
in_time!(SIGINTERRUPT);

detour!(
    /// `siginterrupt`
    siginterrupt,
    note_interrupt
);

unsafe extern "C" fn note_interrupt(
    number: usize,
    interrupts: usize,
    _: usize,
    _: usize,
    _: usize,
    _pc: usize,
) -> usize {
    let is_ignored = mode() == Mode::Replay && control::quirks().ignores_siginterrupt;
    if !is_ignored && let Some(bit) = 1u64.checked_shl((number as u32).wrapping_sub(1)) {
        if interrupts as c_int == 0 {
            INTERRUPTING.fetch_and(!bit, Ordering::Relaxed);
        } else {
            INTERRUPTING.fetch_or(bit, Ordering::Relaxed);
        }
    }
    SIGINTERRUPT.address()
}

unsafe extern "C" fn signal_front(number: c_int, handler: usize, _pc: usize) -> usize {
    if refuse_invalid(number, handler) {
        return SIG_ERR;
    }
    let bit = 1 << (number - 1);
    let mut action = Action::new(handler, if INTERRUPTING.load(Ordering::Relaxed) & bit == 0 { SA_RESTART } else { 0 });
    action.mask[0] = bit;
    // SAFETY: the program passed a handler.
    unsafe { simple(number, &action) }
}

unsafe extern "C" fn sysv_signal_front(number: c_int, handler: usize, _pc: usize) -> usize {
    if refuse_invalid(number, handler) {
        return SIG_ERR;
    }
    // SAFETY: the program passed a handler.
    unsafe { simple(number, &Action::new(handler, SA_RESETHAND | SA_NODEFER)) }
}

unsafe extern "C" fn sigset_front(number: c_int, handler: usize, _pc: usize) -> usize {
    const SIG_BLOCK: c_int = constants::SIG_BLOCK as c_int;
    const SIG_UNBLOCK: c_int = constants::SIG_UNBLOCK as c_int;
    if refuse_invalid(number, handler) {
        return SIG_ERR;
    }
    let set = [1u64 << (number - 1), 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let mut masked = [0u64; 16];
    let mut old = Action::new(SIG_DFL, 0);
    let how = if handler == SIG_HOLD { SIG_BLOCK } else { SIG_UNBLOCK };
    let new = Action::new(handler, 0);
    let changed = act(number, (handler != SIG_HOLD).then_some(&new), Some(&mut old));
    // SAFETY: both pointers refer to local signal sets.
    let result =
        changed | unsafe { real::sigprocmask(how, (&raw const set).cast_mut().cast(), (&raw mut masked).cast()) };
    match (result, masked[0] & set[0]) {
        (0, 0) => old.handler,
        (0, _) => SIG_HOLD,
        _ => SIG_ERR,
    }
}

front!(
    /// `signal`
    signal,
    2,
    signal_front
);
front!(
    /// `bsd_signal`
    bsd_signal,
    2,
    signal_front
);
front!(
    /// `ssignal`
    ssignal,
    2,
    signal_front
);
front!(
    /// `sysv_signal`
    sysv_signal,
    2,
    sysv_signal_front
);
front!(
    /// `__sysv_signal`
    __sysv_signal,
    2,
    sysv_signal_front
);
front!(
    /// `sigset`
    sigset,
    2,
    sigset_front
);
