//! Implements `system` on top of `posix_spawn`, because libc's version starts the shell internally, where its
//! environment cannot be changed.
//!
//! As POSIX requires, `SIGINT` and `SIGQUIT` are ignored and `SIGCHLD` is blocked while the shell runs, and all three
//! are restored in the child. As in glibc, the last of several concurrent calls restores the actions, and a cancelled call
//! kills its shell.

use super::call;
use crate::cancel;
use crate::libc_state::State;
use crate::real::{Object, Real, errno, set_errno};
use crate::variadic::{Call, entry, steps};
use core::cell::UnsafeCell;
use core::ffi::{c_char, c_int};
use core::ptr::null_mut;
use relive_rt::gate::kernel_clock;
use relive_rt::state::control;
use relive_rt::state::object_clock::Internal;
use relive_rt::{Mode, mode};
use relive_sys::interpose::runtime_stack;
use relive_sys::interpose::trampoline::Frame;
use relive_sys::linux::constants::errno::EINTR;
use relive_sys::linux::constants::{self, SIG_IGN};

/// `SIGINT` and `SIGQUIT`.
const IGNORED: [c_int; 2] = [2, 3];
const SIGCHLD: c_int = constants::SIGCHLD as c_int;
const SIG_BLOCK: c_int = 0;
const SIG_SETMASK: c_int = 2;
const SET_SIGNALS: i16 = 0x04 | 0x08;
const NOT_STARTED: usize = 127 << 8;

/// Storage with the sizes of glibc's `struct sigaction`, `sigset_t` and `posix_spawnattr_t`. Only their first words are
/// accessed here.
type Action = [usize; 19];
type Set = [u64; 16];
type Attributes = [u64; 42];

fn pointer<T>(value: &mut T) -> Object {
    core::ptr::from_mut(value).cast()
}

fn set_of(signals: u64) -> Set {
    core::array::from_fn(|word| if word == 0 { signals } else { 0 })
}

/// The program's actions for [`IGNORED`], while there are calls.
struct Saved {
    calls: usize,
    actions: [Action; 2],
}

impl Saved {
    const NONE: Self = Self { calls: 0, actions: [[0; 19]; 2] };

    /// Returns the signals whose default action the shell gets back.
    fn begin_call(&mut self) -> u64 {
        let mut defaults = 0;
        for (signal, action) in IGNORED.into_iter().zip(&mut self.actions) {
            if self.calls == 0 {
                let mut ignore: Action = core::array::from_fn(|word| if word == 0 { SIG_IGN } else { 0 });
                // SAFETY: the buffers have glibc's size.
                unsafe { call::sigaction(signal, pointer(&mut ignore), pointer(action)) };
            }
            defaults |= u64::from(action[0] != SIG_IGN) << (signal - 1);
        }
        self.calls += 1;
        defaults
    }

    fn end_call(&mut self) {
        self.calls -= 1;
        if self.calls > 0 {
            return;
        }
        for (signal, action) in IGNORED.into_iter().zip(&mut self.actions) {
            // SAFETY: libc has filled the action.
            unsafe { call::sigaction(signal, pointer(action), null_mut()) };
        }
    }
}

struct OfProcess(UnsafeCell<Saved>);

// SAFETY: only `with_saved` accesses it, under a lock or while the process has one thread.
unsafe impl Sync for OfProcess {}

fn with_saved<R>(pc: usize, change: impl FnOnce(&mut Saved) -> R) -> R {
    static SAVED: OfProcess = OfProcess(UnsafeCell::new(Saved::NONE));
    static ORDER: State = State::new(Internal::Signals);
    // SAFETY: the state's lock is held.
    ORDER.call(pc, || change(unsafe { &mut *SAVED.0.get() }))
}

#[derive(Debug)]
struct Operation {
    real: Real,
}

type Running = Call<Operation>;

/// Slots of [`Call::own`].
const SHELL: usize = 0;
const STATUS: usize = 1;
const MASK: usize = 2;

steps!(plain, step);
entry!(system, plain, Operation = Operation { real: Real::new(c"waitpid", None) });
entry!(__libc_system, plain, Operation = Operation { real: Real::new(c"waitpid", None) });

unsafe extern "C" fn step(call: *mut Running) -> usize {
    // SAFETY: `call` is the live frame that the assembly entry set up.
    let call = unsafe { &mut *call };
    if call.state == 0 {
        call.state = 1;
        return begin(call);
    }
    let has_ended = call.frame.result as c_int == call.own[SHELL] as c_int;
    if !has_ended && errno() == EINTR {
        return wait(call);
    }
    // SAFETY: `begin` has entered the cancellation point.
    unsafe { cancel::leave(&raw mut call.frame) };
    kernel_clock::may_have_reaped();
    call.frame.result = if has_ended { call.own[STATUS] } else { usize::MAX };
    end(call, |pc| with_saved(pc, Saved::end_call));
    0
}

/// The first step.
fn begin(call: &mut Running) -> usize {
    if call.frame.args[0] == 0 {
        call.frame.result = 1;
        return 0;
    }
    if mode() == Mode::Replay && control::quirks().simplifies_system {
        return run_as_before_format_21(call);
    }
    let defaults = with_saved(call.frame.pc, Saved::begin_call);
    if !start_shell(call, defaults) {
        end(call, |pc| with_saved(pc, Saved::end_call));
        return 0;
    }
    // SAFETY: the frame is left in `step` or by `unwound`.
    if unsafe { cancel::enter(&raw mut call.frame, unwound) } { cancel::cancel_self(call.frame.pc) } else { wait(call) }
}

/// The step that waits for the shell.
fn wait(call: &mut Running) -> usize {
    call.frame.args[..3].copy_from_slice(&[call.own[SHELL], (&raw mut call.own[STATUS]).addr(), 0]);
    call.subject.real.address()
}

/// Each call saved the actions for itself, took no event for that, and was no cancellation point.
fn run_as_before_format_21(call: &mut Running) -> usize {
    let mut saved = Saved::NONE;
    if start_shell(call, saved.begin_call()) {
        call.frame.result = reap(call);
    }
    end(call, |_| saved.end_call());
    0
}

/// Blocks `SIGCHLD` and starts the shell. If that fails, it stores the call's result.
fn start_shell(call: &mut Running, defaults: u64) -> bool {
    let arguments =
        [c"sh".as_ptr(), c"-c".as_ptr(), c"--".as_ptr(), call.frame.args[0] as *const c_char, core::ptr::null()];
    let (mut mask, mut attributes, mut pid): (Set, Attributes, c_int) = ([0; 16], [0; 42], 0);
    let attributes = pointer(&mut attributes);
    // SAFETY: the buffers have glibc's sizes.
    unsafe {
        call::sigprocmask(SIG_BLOCK, pointer(&mut set_of(1 << (SIGCHLD - 1))), pointer(&mut mask));
        call::attributes_init(attributes);
        call::attributes_mask(attributes, pointer(&mut mask));
        call::attributes_default(attributes, pointer(&mut set_of(defaults)));
        call::attributes_flags(attributes, SET_SIGNALS);
    }
    let (shell, environment, how) = (c"/bin/sh".as_ptr(), super::own_environment(), super::How::Path);
    let error = super::spawn(
        &raw mut pid,
        shell,
        [null_mut(), attributes],
        arguments.as_ptr(),
        environment,
        how,
        call.frame.pc,
    );
    (call.own[SHELL], call.own[STATUS], call.own[MASK]) = (pid as usize, 0, mask[0] as usize);
    if error != 0 {
        call.frame.result = NOT_STARTED;
        set_errno(error);
    }
    error == 0
}

/// Waits for the shell where no cancellation can act. Returns its status, or -1.
fn reap(call: &Running) -> usize {
    let mut status = 0;
    // SAFETY: `status` is a valid output pointer.
    while unsafe { call::waitpid(call.own[SHELL] as c_int, &raw mut status, 0) } < 0 {
        if errno() != EINTR {
            return usize::MAX;
        }
    }
    kernel_clock::may_have_reaped();
    status as usize
}

fn end(call: &Running, restore_actions: impl FnOnce(usize)) {
    let error = errno();
    restore_actions(call.frame.pc);
    // SAFETY: the set has glibc's size.
    unsafe { call::sigprocmask(SIG_SETMASK, pointer(&mut set_of(call.own[MASK] as u64)), null_mut()) };
    set_errno(error);
}

unsafe extern "C" fn unwound(frame: *mut Frame) {
    // SAFETY: the frame was passed to `cancel::enter`, and is the first field of its `Call`.
    let call = unsafe {
        cancel::unwound(frame);
        &*frame.cast::<Running>()
    };
    runtime_stack::with(|| {
        // SAFETY: no pointers. The shell has not been reaped, so its id is valid.
        unsafe { call::kill(call.own[SHELL] as c_int, constants::SIGKILL as c_int) };
        reap(call);
        with_saved(call.frame.pc, Saved::end_call);
    });
}
