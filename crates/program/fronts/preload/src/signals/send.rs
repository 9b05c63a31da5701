//! Interceptors of the functions that send signals. Each takes one event before its effect.
//!
//! Replay does not send a signal that a handler in this process would receive, because the receiver runs the handler
//! where the trace says. It does send signals on which the kernel acts: default termination, a `sigwait`, or delivery
//! to another process.

use super::install::is_handled;
use crate::real::{self, Object, errno, set_errno};
use core::ffi::c_int;
use relive_order::Kind;
use relive_rt::environment::dispatch::{self, passthrough};
use relive_rt::gate::signals::{self, deferred};
use relive_rt::gate::steering::steering;
use relive_rt::gate::{kernel_clock, record, replay};
use relive_rt::state::object_clock::{self, Internal, internal};
use relive_rt::state::{control, thread};
use relive_rt::{Mode, mode};
use relive_sys::{detour, front};

/// The receiver of a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    /// The calling thread, which receives the signal before the call returns.
    Caller,
    /// This process or one of its threads.
    Here,
    /// Another process.
    Elsewhere,
}

fn process(pid: c_int) -> Target {
    if pid == 0 || pid == -1 || pid.unsigned_abs() == dispatch::program_pid() {
        Target::Here
    } else {
        Target::Elsewhere
    }
}

/// Records or replays the sending of a signal. `effect` returns 0 or an error number.
fn send(number: c_int, target: Target, pc: usize, effect: impl FnOnce() -> c_int) -> c_int {
    match mode() {
        Mode::Off => effect(),
        Mode::Record => {
            record::shared(&internal(Internal::Signals).clock, Kind::Kill);
            kernel_clock::may_wake();
            if let Some(thread) = thread::current_if_known() {
                deferred::count_send(thread);
            }
            let error = passthrough::with_passthrough(effect);
            if error != 0 {
                record::failure(Kind::Kill, error);
            }
            wait_if_stopped(number);
            // A signal that the process sends to itself must be handled before the call returns.
            signals::deliver_before_return();
            error
        }
        Mode::Replay => {
            replay::enter(Kind::Kill, pc);
            let suppressed = number == 0 || (target == Target::Here && is_handled(number));
            let leave = || replay::leave(Kind::Kill, &object_clock::clocks_of_signals(), false);
            // The signal may kill or stop this process, and the process that continues it may be waiting for the event.
            // So complete the event first.
            let hits_this_process = !suppressed && target != Target::Elsewhere;
            if hits_this_process {
                leave();
            }
            let error = if suppressed { 0 } else { passthrough::with_passthrough(effect) };
            if !hits_this_process {
                leave();
            }
            // A receiver that takes the signal from the trace has continued after the event and may already have
            // exited.
            let error =
                replay::failure_of_last(Kind::Kill).unwrap_or(if control::has_environment() { 0 } else { error });
            wait_if_stopped(number);
            signals::deliver_before_return();
            error
        }
    }
}

/// Joins the kernel wake-up clock after a stop signal: a process that stopped itself has waited for the sender of
/// `SIGCONT`.
fn wait_if_stopped(number: c_int) {
    if stops(number) {
        kernel_clock::may_have_waited();
    }
}

/// Whether a signal stops the process by default.
fn stops(number: c_int) -> bool {
    const FIRST: c_int = 19;
    const LAST: c_int = 22;
    (FIRST..=LAST).contains(&number)
}

/// Dispatches `raise`. Only stop signals are wrapped. The handler of any other signal may leave by a jump or an
/// exception.
unsafe extern "C" fn before_raise(number: usize, _: usize, _: usize, _: usize, _: usize, _pc: usize) -> usize {
    if stops(number as c_int) { raise_and_wait as *const () as usize } else { real::at::raise.address() }
}

unsafe extern "C" fn raise_and_wait(number: c_int) -> c_int {
    kernel_clock::may_wake();
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    let result = unsafe { real::raise(number) };
    kernel_clock::may_have_waited();
    result
}

detour!(
    /// `raise`
    raise,
    before_raise
);
detour!(
    /// `gsignal`
    gsignal,
    before_raise
);

/// Like [`send`], for calls that return -1 and set `errno`.
fn send_or_fail(number: c_int, target: Target, pc: usize, effect: impl FnOnce() -> c_int) -> c_int {
    let before = errno();
    let error = send(number, target, pc, || if effect() == 0 { 0 } else { errno() });
    set_errno(if error == 0 { before } else { error });
    if error == 0 { 0 } else { -1 }
}

fn thread_of(handle: usize) -> Target {
    // SAFETY: `pthread_self` takes no arguments.
    if handle == unsafe { real::thread_self() } { Target::Caller } else { Target::Here }
}

front!(
    /// `pthread_kill`
    pthread_kill,
    2,
    thread_kill
);

unsafe extern "C" fn thread_kill(handle: usize, number: c_int, pc: usize) -> c_int {
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    send(number, thread_of(handle), pc, || unsafe { real::thread_kill(handle, number) })
}

front!(
    /// `pthread_sigqueue`
    pthread_sigqueue,
    3,
    thread_queue
);

unsafe extern "C" fn thread_queue(handle: usize, number: c_int, value: Object, pc: usize) -> c_int {
    // SAFETY: the arguments are passed on unchanged. A signal to the caller itself is deferred like any other, because
    // the registers do not identify this call.
    send(number, Target::Here, pc, || unsafe { real::thread_queue(handle, number, value) })
}

front!(
    /// `kill`
    kill,
    2,
    kill_front
);

unsafe extern "C" fn kill_front(pid: c_int, number: c_int, pc: usize) -> c_int {
    let real = steering().signal_target(pid);
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    let effect = || real.map_or(0, |pid| unsafe { real::kill(pid, number) });
    send_or_fail(number, process(real.unwrap_or(pid)), pc, effect)
}

front!(
    /// `killpg`
    killpg,
    2,
    group_front
);

unsafe extern "C" fn group_front(group: c_int, number: c_int, pc: usize) -> c_int {
    let real = steering().signal_target(group);
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    let effect = || real.map_or(0, |group| unsafe { real::killpg(group, number) });
    send_or_fail(number, process(real.unwrap_or(group)), pc, effect)
}

front!(
    /// `tgkill`
    tgkill,
    3,
    tgkill_front
);

unsafe extern "C" fn tgkill_front(pid: c_int, tid: c_int, number: c_int, pc: usize) -> c_int {
    let own = thread::current_if_known().is_some_and(|t| t.tid.get() == tid as u32);
    let real = steering().signal_target(pid);
    let target = if own { Target::Caller } else { process(real.unwrap_or(pid)) };
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    send_or_fail(number, target, pc, || real.map_or(0, |pid| unsafe { real::tgkill(pid, tid, number) }))
}

front!(
    /// `sigqueue`
    sigqueue,
    3,
    queue_front
);

unsafe extern "C" fn queue_front(pid: c_int, number: c_int, value: Object, pc: usize) -> c_int {
    let real = steering().signal_target(pid);
    // SAFETY: the arguments are passed on unchanged, under the same contract.
    let effect = || real.map_or(0, |pid| unsafe { real::sigqueue(pid, number, value) });
    send_or_fail(number, process(real.unwrap_or(pid)), pc, effect)
}
