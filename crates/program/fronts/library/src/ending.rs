//! The ways in which a process ends: `exit`, `_exit`, a crash, and `kill`.
//!
//! A recording stores how the process ended. A replay delays that end until the process has replayed all its events,
//! because one thread may reach its `exit` or crash earlier than in the recording, and other processes need the
//! remaining events.

use crate::control::{self, Control, Slot};
use crate::libc::{self, SignalAction};
use crate::{process, thread};
use core::cell::UnsafeCell;
use core::ffi::{c_int, c_long, c_void};
use core::sync::atomic::Ordering::{AcqRel, Relaxed};
use core::sync::atomic::{AtomicBool, AtomicU8};
use relive_sys::linux::constants;
use relive_sys::linux::syscall::{self, number};
use relive_tape::control::slot;
use relive_tape::header::{Ending, Kind};

/// The time for other threads to leave their last access, and for a processor to flush its last replies. Then the
/// process ends. If events remain, a divergence is reported.
const GRACE_MS: u32 = 100;
/// How long a catchable signal waits for a process that makes no progress. Its handler may cause the remaining events.
/// Then the signal is sent. If events still remain, a divergence is reported.
const CATCHABLE_MS: u32 = 1000;

const SIGKILL: c_int = constants::SIGKILL as c_int;
/// SIGHUP, SIGINT, SIGQUIT, SIGKILL and SIGTERM.
const TERMINATING: [c_int; 5] = [1, 2, 3, SIGKILL, 15];
/// SIGILL, SIGABRT, SIGBUS, SIGFPE and SIGSEGV.
const CRASHES: [c_int; 5] = [4, 6, 7, 8, 11];

static STATUS: AtomicU8 = AtomicU8::new(0);
/// One of `on_exit` and the destructor has run.
static IS_EXITING: AtomicBool = AtomicBool::new(false);
static WATCHES_CRASHES: AtomicBool = AtomicBool::new(false);

const DEFAULT_ACTION: SignalAction = SignalAction { handler: 0, mask: [0; 16], flags: 0, restorer: 0 };
/// The program's own actions for [`CRASHES`].
static ACTIONS: Actions = Actions(UnsafeCell::new([DEFAULT_ACTION; 5]));

struct Actions(UnsafeCell<[SignalAction; 5]>);

// SAFETY: `watch_crashes` writes each action once, in the call that installs the handler which reads it.
unsafe impl Sync for Actions {}

#[used]
#[unsafe(link_section = ".fini_array")]
static DESTRUCTOR: extern "C" fn() = exit_step;

pub(crate) fn watch_exit() {
    extern "C" fn note_status(status: c_int, _: *mut c_void) {
        STATUS.store(status as u8, Relaxed);
        exit_step();
    }
    // SAFETY: the handler has the type that libc expects, and this library is never unloaded.
    unsafe { libc::on_exit(note_status, core::ptr::null_mut()) };
}

/// Only `on_exit` knows the status, and only the destructor runs after the program's own. The later of the two acts.
extern "C" fn exit_step() {
    if IS_EXITING.swap(true, AcqRel) {
        exit(STATUS.load(Relaxed));
    }
}

fn exit(status: u8) {
    let Some(process) = process::opened() else { return };
    crate::event_log::ends(relive_eventlog::Op::Exit);
    if let Some(thread) = thread::current() {
        thread.end();
    }
    if let Some(slot) = process.slot {
        let (recorded, control) = (slot.recorded_ending(), control::get());
        if recorded != Ending::Unknown && recorded != Ending::Exited(status) {
            // Another thread may be on its way to the recorded end. If not, the watchdog reports this note.
            let _waiting = slot.waiting(format_args!("exits with {status}, but {recorded} in the recording"));
            loop {
                control.pause(200);
            }
        }
        drain(control, slot, None);
    }
    process.set_ending(Ending::Exited(status));
}

/// Waits until the process of `process` has replayed its events, or has made no progress for `timeout_ms`.
fn drain(control: Control, process: Slot, timeout_ms: Option<u32>) {
    let id = process.get(slot::ID);
    let tapes = || control.slots().filter(|slot| slot.get(slot::PROCESS) == id && !slot.is(Kind::Process));
    let (mut waiting, mut done, mut quiet_ms) = (None, 0, 0);
    while !tapes().all(Slot::is_drained) && timeout_ms.is_none_or(|timeout| quiet_ms < timeout) {
        waiting.get_or_insert_with(|| process.waiting(format_args!("is about to end, but has recorded events left")));
        let before = core::mem::replace(&mut done, tapes().map(|slot| slot.get(slot::DONE)).sum::<u64>());
        quiet_ms = if done == before { quiet_ms + 5 } else { 0 };
        control.pause(5);
    }
    drop(waiting);
    if tapes().any(|slot| slot.get(slot::ENDING) == 0) {
        libc::sleep(GRACE_MS);
    }
}

/// Installs a handler that runs before the program's own for each of [`CRASHES`]. This is deferred until the first
/// event, because Rust's std installs its stack overflow handler only where it finds the default action.
pub(crate) fn watch_crashes() {
    const SA_SIGINFO: c_int = constants::SA_SIGINFO as c_int;
    const SA_ONSTACK: c_int = constants::SA_ONSTACK as c_int;
    if WATCHES_CRASHES.swap(true, AcqRel) {
        return;
    }
    let action =
        SignalAction { handler: on_crash as *const () as usize, flags: SA_SIGINFO | SA_ONSTACK, ..DEFAULT_ACTION };
    for (index, signal) in CRASHES.into_iter().enumerate() {
        // SAFETY: see `Actions`.
        unsafe { libc::sigaction(signal, &raw const action, &raw mut (*ACTIONS.0.get())[index]) };
    }
}

/// The start of `siginfo_t`.
#[repr(C)]
struct SignalInfo {
    number: c_int,
    errno: c_int,
    code: c_int,
    padding: c_int,
    sender: u32,
}

extern "C" fn on_crash(signal: c_int, info: &SignalInfo, _context: *mut c_void) {
    let is_sent = info.code <= 0;
    if let Some(process) = process::opened().filter(|_| !is_sent || info.sender == syscall::getpid()) {
        let ending = Ending::Crashed(signal as u8);
        if let Some(slot) = process.slot.filter(|slot| slot.recorded_ending() == ending) {
            drain(control::get(), slot, None);
        }
        // If the program survives the signal, its `exit` overwrites this.
        process.set_ending(ending);
    }
    if let Some(index) = CRASHES.iter().position(|&crash| crash == signal) {
        // SAFETY: see `Actions`.
        unsafe { libc::sigaction(signal, &raw const (*ACTIONS.0.get())[index], core::ptr::null_mut()) };
    }
    // A fault occurs again when the handler returns. A signal that was sent must be sent again.
    if is_sent {
        syscall::tgkill(syscall::getpid(), syscall::gettid(), signal as u32);
    }
}

/// In a replay, delays a signal that would end the process `pid`, or a group of processes, before its recorded events.
fn before_signal(pid: c_int, signal: c_int) {
    let Some(control) = TERMINATING.contains(&signal).then(control::attach).flatten() else { return };
    let is_target = |slot: &Slot| {
        let runs_as = slot.get(slot::PID);
        slot.is(Kind::Process) && if pid > 0 { runs_as == pid as u64 } else { runs_as != 0 }
    };
    for process in control.slots().filter(is_target) {
        let is_certain = pid > 0 && signal == SIGKILL && process.recorded_ending() == Ending::Unknown;
        drain(control, process, (!is_certain).then_some(CATCHABLE_MS));
    }
}

#[unsafe(no_mangle)]
extern "C" fn kill(pid: c_int, signal: c_int) -> c_int {
    before_signal(pid, signal);
    // SAFETY: the call takes no pointer.
    unsafe { libc::syscall_with_errno(number::KILL as c_long, pid, signal) as c_int }
}

#[unsafe(no_mangle)]
extern "C" fn raise(signal: c_int) -> c_int {
    before_signal(syscall::getpid() as c_int, signal);
    // SAFETY: the call takes no pointer.
    unsafe { libc::syscall_with_errno(number::TGKILL as c_long, syscall::getpid(), syscall::gettid(), signal) as c_int }
}

#[unsafe(no_mangle)]
extern "C" fn _exit(status: c_int) -> ! {
    exit(status as u8);
    syscall::exit_group(status as u32)
}

#[unsafe(no_mangle)]
extern "C" fn _Exit(status: c_int) -> ! {
    exit(status as u8);
    syscall::exit_group(status as u32)
}
