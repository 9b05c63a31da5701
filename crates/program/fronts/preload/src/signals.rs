//! Signal delivery. The kernel is given a trampoline as its handler, and the program's handlers are kept in a table
//! here.
//!
//! A fault, or a signal that a thread sends itself with `raise`, arrives at the same instruction in every run, so its
//! handler runs at once. A fault increments the call count. Every other signal is deferred to the thread's next
//! intercepted call (see `deferred`), unless the thread is blocked inside an interceptor. In replay such a
//! signal is dropped, and the handler runs where the trace says.

mod context;
mod creation;
mod install;
mod mask;
mod send;

use crate::{cancel, condition, real};
use core::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
pub(crate) use creation::{block_for_create, restore_afterwards, started, unblock_after_create};
use relive_patch::syscalls::is_in_stub;
use relive_patch::syscalls::program_call::is_program_syscall;
use relive_rt::environment::dispatch::vdso;
use relive_rt::environment::memory::malloc::{self, Arenas};
use relive_rt::environment::process::vfork;
use relive_rt::environment::signals::{altstack, fatal, masks};
use relive_rt::gate::operation::Action;
use relive_rt::gate::signals::deferred::{self, Arrival};
use relive_rt::gate::signals::positioned;
use relive_rt::gate::steering::steering;
use relive_rt::gate::{boundary, replay};
use relive_rt::state::thread::{self, Thread};
use relive_rt::state::{control, opaque};
use relive_rt::{Mode, mode, scheduler};
use relive_sys::abi::tls;
use relive_sys::interpose::runtime_stack;
use relive_sys::interpose::trampoline::{Frame, INTERRUPTED_FRAMES};
use relive_sys::linux::signal::{Context, Info, Interrupted, SI_TKILL, is_own_code};
use relive_sys::linux::syscall::number::{FUTEX, RESTART_SYSCALL};
use relive_sys::linux::{constants, syscall};
use relive_sys::trampoline;

/// One more than the largest signal number.
pub(crate) const SIGNALS: usize = 65;

const SA_RESTART: u32 = constants::SA_RESTART as u32;
const SA_ONSTACK: u32 = constants::SA_ONSTACK as u32;
const SA_NODEFER: u32 = constants::SA_NODEFER as u32;
const SA_RESETHAND: u32 = constants::SA_RESETHAND as u32;

/// The program's disposition for a signal that the kernel delivers to the trampoline.
#[derive(Debug)]
pub(crate) struct Disposition {
    handler: AtomicUsize,
    flags: AtomicU32,
    /// Whether the handler belongs to the MPI library.
    is_mpi_library: AtomicBool,
}

static DISPOSITIONS: [Disposition; SIGNALS] = [const {
    Disposition { handler: AtomicUsize::new(0), flags: AtomicU32::new(0), is_mpi_library: AtomicBool::new(false) }
}; SIGNALS];

/// Whether the program has ever installed a handler.
static HAS_HANDLERS: AtomicBool = AtomicBool::new(false);

/// Slots of [`Frame::scratch`] in a handler's frame: the interrupted code's list of registered frames; the flag bits
/// below (on entry, whether the thread was on the runtime stack); and two values from the assembly, the top of the
/// runtime stack and the stack pointer at which the thread left the program's stack.
const FRAMES: usize = INTERRUPTED_FRAMES;
const HANDLER_FLAGS: usize = 1;
const RUNTIME_STACK_TOP: usize = 2;
const PROGRAM_STACK_POINTER: usize = 3;
/// Flag bits: the handler may run on another stack, and so starts a new frame list; it interrupted a passthrough
/// operation; it is the outermost handler on the alternate stack.
const ON_STACK: usize = 1;
const WAS_PASSTHROUGH: usize = 2;
const FIRST_ON_ALTSTACK: usize = 4;
/// Flag bit: the handler runs opaque. If it suspended an opaque section instead, the higher bits hold the result of
/// [`boundary::enter_program`].
const OPAQUE: usize = 8;
const SUSPENDED: usize = !0xFF;
/// Flag bit: the handler interrupted glibc's allocator, which has found a heap error or has faulted.
const WAS_IN_ALLOCATOR: usize = 16;

trampoline!(signal on_signal, before_handler, after_handler);

/// Whether `pc` is in the trampoline to which the kernel delivers signals, and so is a handler's return address.
pub(crate) fn is_entry(pc: usize) -> bool {
    /// The length of the trampoline's first part, which contains the call of the handler.
    const BYTES: usize = 384;
    let start = on_signal as *const () as usize;
    (start..start + BYTES).contains(&pc)
}

unsafe extern "C" fn before_handler(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame. The kernel passes the signal number, the `siginfo_t` and the
    // `ucontext_t`.
    unsafe {
        let [number, info, context, ..] = (*frame).args;
        let was_on_runtime_stack = (*frame).scratch[HANDLER_FLAGS] != 0;
        (*frame).scratch[FRAMES] = tls::get::<{ tls::FRAMES }>();
        let (disposition, info) = (&DISPOSITIONS[number], &mut *(info as *mut Info));
        let is_mpi_library = disposition.is_mpi_library.load(Ordering::Relaxed);
        if is_mpi_library && steering().is_library_absent() {
            return act_by_default(info);
        }
        if is_mpi_library {
            fatal::note_reported(info, &*(context as *const Context), was_on_runtime_stack);
        }
        // The runtime cannot defer a signal in a vfork child, which is about to lose its handlers anyway.
        if vfork::is_child() && !is_fault(info) {
            relive_sys::linux::signal::restore_default_action(number as u32);
            syscall::tgkill(syscall::getpid(), syscall::gettid(), number as u32);
            return 0;
        }
        let flags = disposition.flags.load(Ordering::Relaxed);
        let is_programs_fault = is_fault(info) && (*frame).scratch[PROGRAM_STACK_POINTER] == 0;
        if is_programs_fault
            && flags & SA_ONSTACK != 0
            && altstack::repeats_fault(info, &mut *(context as *mut Context))
        {
            Frame::leave_handler();
            (*frame).scratch[FRAMES] = tls::get::<{ tls::FRAMES }>();
            return 0;
        }
        let visibility = change_visibility(is_mpi_library, info);
        if decide(info, &mut *(context as *mut Context), visibility & SUSPENDED != 0) == Arrival::Return {
            restore_visibility(visibility);
            return 0;
        }
        let left_at = if was_on_runtime_stack { (*frame).scratch[PROGRAM_STACK_POINTER] } else { 0 };
        if scheduler::before_handler(info, &mut *(context as *mut Context), left_at) {
            // gdb calls a function instead, which runs outside the runtime.
            (*frame).scratch[FRAMES] = 0;
            (*frame).scratch[PROGRAM_STACK_POINTER] = 0;
            return 0;
        }
        // The handler may allocate, wait for a thread that does, or never return.
        let was_in_allocator = if malloc::leave() { WAS_IN_ALLOCATOR } else { 0 };
        Action::StartsHandler(number as u32).report();
        if let Some(thread) = thread::current_if_known() {
            thread.signals.restarts.set(flags & SA_RESTART != 0);
        }
        masks::enter_handler(number as u32, flags & SA_NODEFER == 0, &mut *(context as *mut Context));
        if flags & SA_RESETHAND != 0 {
            install::reset(number as i32);
        }
        (*frame).scratch[HANDLER_FLAGS] = suspend_passthrough() | visibility | was_in_allocator;
        register(&mut *frame, &*(context as *const Context), flags & SA_ONSTACK != 0, is_programs_fault);
        if was_on_runtime_stack {
            context::synthesise(frame, (*frame).scratch[PROGRAM_STACK_POINTER]);
        }
        runtime_stack::ensure_headroom();
        disposition.handler.load(Ordering::Acquire)
    }
}

/// Adds the frame of a handler that is about to run to the thread's list.
fn register(frame: &mut Frame, context: &Context, wants_altstack: bool, is_programs_fault: bool) {
    let address = core::ptr::from_mut(frame).addr();
    if wants_altstack {
        let is_first = altstack::handler_starts(context, address);
        frame.scratch[HANDLER_FLAGS] |= ON_STACK | if is_first { FIRST_ON_ALTSTACK } else { 0 };
        // Frames are nested by address, so a stack above the interrupted one needs a list of its own.
        if address >= frame.scratch[FRAMES] || control::quirks().misses_abandoned_handlers {
            tls::set::<{ tls::FRAMES }>(0);
        }
    }
    frame.watch_handler();
    let [.., altstack_bytes] = context.altstack();
    if is_programs_fault && (!wants_altstack || altstack_bytes == 0) {
        // Runtimes leave such a handler by loading a context, and then overwrite its frame. It has nothing to undo.
        tls::set::<{ tls::FRAMES }>(frame.scratch[FRAMES]);
    }
}

/// Makes a handler of the MPI library run opaque and a handler of the program run recorded, whatever the signal
/// interrupted. A fault inside the library stays opaque, because replay would not repeat it. Returns the bits for
/// [`restore_visibility`].
fn change_visibility(is_mpi_library: bool, info: &Info) -> usize {
    if is_mpi_library {
        opaque::enter();
        return OPAQUE;
    }
    if is_fault(info) { 0 } else { boundary::enter_program().unwrap_or(0) }
}

fn restore_visibility(bits: usize) {
    if bits & OPAQUE != 0 {
        opaque::leave();
    } else if bits & SUSPENDED != 0 {
        boundary::leave_program(bits & SUSPENDED);
    }
}

/// Takes the default action in place of a handler of the MPI library, when the library does not run. Its handlers
/// report a crash and then die. Returns the handler to run, or 0.
fn act_by_default(info: &Info) -> usize {
    install::reset(info.number);
    if !is_fault(info) {
        syscall::tgkill(syscall::getpid(), syscall::gettid(), info.number as u32);
    } else if relive_rt::state::control::has_flag(relive_trace::control::flag::ATOMICS) {
        // An ordered instruction that faults again would be one more event. The runtime's handler must not wait for a
        // queued copy either: if the return raises `SIGSYS`, the kernel delivers a pending fault first, even a blocked one.
        if let Some(handler) = fatal::handler_for(info.number as u32) {
            return handler;
        }
        syscall::block_signals();
        relive_sys::linux::signal::queue(syscall::getpid(), syscall::gettid(), info);
    }
    0
}

/// Turns passthrough off for the duration of a handler, whose system calls are the program's. A handler interrupts a
/// passthrough operation when a thread sends a signal to itself. A jump out of the handler also abandons that
/// operation. Returns the flag bit that restores passthrough.
fn suspend_passthrough() -> usize {
    let was_passthrough = thread::current_if_known().is_some_and(|thread| thread.passthrough.replace(false));
    if was_passthrough { WAS_PASSTHROUGH } else { 0 }
}

unsafe extern "C" fn after_handler(frame: *mut Frame) -> usize {
    // SAFETY: `frame` is the trampoline's live frame.
    unsafe {
        let has_run = (*frame).unwound.is_some();
        (*frame).unwatch();
        let context = context::restore(frame);
        tls::set::<{ tls::FRAMES }>((*frame).scratch[FRAMES]);
        if (*frame).scratch[HANDLER_FLAGS] & FIRST_ON_ALTSTACK != 0 {
            altstack::handler_returned();
        }
        if (*frame).scratch[HANDLER_FLAGS] & WAS_PASSTHROUGH != 0
            && let Some(thread) = thread::current_if_known()
        {
            thread.passthrough.set(true);
        }
        restore_visibility((*frame).scratch[HANDLER_FLAGS]);
        if (*frame).scratch[HANDLER_FLAGS] & WAS_IN_ALLOCATOR != 0 {
            malloc::enter(|| Arenas::ALL);
        }
        // The frame was registered only if the handler ran.
        if has_run {
            masks::leave_handler(&mut *context);
            thread::current_if_known().inspect(|thread| scheduler::handler_returned(thread));
        }
    }
    0
}

/// Unregisters the frames that a jump to the stack pointer `target` abandons: those below `target`, and those of a
/// handler on an alternate stack that does not contain `target`. A target below the current frame is on some other
/// stack. That is a coroutine switch, which abandons nothing.
pub(crate) fn leave_frames(target: usize) {
    let mut top = tls::get::<{ tls::FRAMES }>() as *mut Frame;
    let mut here = core::ptr::from_ref(&top).addr();
    while !top.is_null() {
        // SAFETY: this is a registered frame of this thread, on one of its stacks.
        let frame = unsafe { &*top };
        let handler = frame.is_of_handler();
        if handler && frame.scratch[HANDLER_FLAGS] & ON_STACK != 0 {
            let is_first = frame.scratch[HANDLER_FLAGS] & FIRST_ON_ALTSTACK != 0;
            if if is_first { altstack::is_on_active_stack(target) } else { (here..=top.addr()).contains(&target) } {
                break;
            }
            if is_first {
                altstack::handler_jumped_out();
            }
            (top, here) = (frame.scratch[FRAMES] as *mut Frame, 0);
            runtime_stack::restore_after_longjmp(frame.scratch[RUNTIME_STACK_TOP]);
        } else if here <= target && top.addr() < target {
            top = frame.previous();
            if handler {
                runtime_stack::restore_after_longjmp(frame.scratch[RUNTIME_STACK_TOP]);
            }
        } else {
            break;
        }
    }
    tls::set::<{ tls::FRAMES }>(top.addr());
}

unsafe fn decide(info: &mut Info, context: &mut Context, in_mpi: bool) -> Arrival {
    relive_rt::tools::dbi::counting::in_handler(info, context, is_fault(info));
    let Some(thread) = thread::current_if_known() else { return Arrival::Run };
    let mode = mode();
    if thread.signals.take_self_sent(info) || positioned::arrived(thread, info) {
        return Arrival::Run;
    }
    if is_fault(info) {
        if mode != Mode::Off {
            // The handler may do the same on every fault, so the call count is needed to distinguish signals that
            // arrive in it.
            thread.count_call();
        }
        return Arrival::Run;
    }
    // Replay cannot set a breakpoint in the stub of a patched instruction, so stubs count as the runtime's code.
    let pc = context.pc();
    let inside = (is_own_code(pc) && !is_program_syscall(pc)) || is_in_stub(pc) || vdso::is_in_vdso(pc);
    // SAFETY: the kernel passed this context. It is not examined in the runtime's code, where re-sending a signal
    // leaves registers that look like a system call.
    let call = if inside { None } else { unsafe { context.system_call() } };
    // SAFETY: as above.
    let sending_call = call.or_else(|| unsafe { call_below(context) });
    if mode == Mode::Off || is_sent_here(info, thread, sending_call) || recurs_in_replay(info, thread, pc, call) {
        return Arrival::Run;
    }
    if mode == Mode::Replay {
        // The program's timers also fire in replay.
        return if !inside && !in_mpi && replay::is_due(info) { Arrival::Run } else { Arrival::Return };
    }
    if thread.malloc.is_inside() {
        return deferred::on_arrival(thread, info, context, false, true);
    }
    // An MPI call may never return, and polls instead of blocking.
    let now = in_mpi || call.is_some_and(|c| !c.finished && is_in_interceptor(context.pc(), c));
    // Replay cannot set a breakpoint on a system call that is about to be trapped, which is either a `sigreturn` or an
    // operation of its own. A call that the runtime makes for the program is excluded, because it may block forever.
    let at_call = control::has_environment() && call.is_some_and(|c| !c.finished) && !is_program_syscall(context.pc());
    deferred::on_arrival(thread, info, context, now, inside || at_call)
}

/// If the kernel has delivered another signal just before this one, the program's system call that both have interrupted.
///
/// # Safety
/// The kernel must have made the context.
unsafe fn call_below(context: &Context) -> Option<Interrupted> {
    const CONTEXT_ARGUMENT: usize = 2;
    let mut context = context;
    // SAFETY: at a handler's first instruction, its third argument is the context that the kernel has made for it.
    unsafe {
        while context.pc() == on_signal as *const () as usize {
            context = &*(context.argument(CONTEXT_ARGUMENT) as *const Context);
        }
        if is_program_syscall(context.pc()) { context.system_call() } else { None }
    }
}

/// Whether the signal is a fault of the current instruction. The kernel gives those a positive `si_code`.
fn is_fault(info: &Info) -> bool {
    const FAULTS: [i32; 6] = [4, 5, 7, 8, 11, 31];
    info.code > 0 && FAULTS.contains(&info.number)
}

/// Whether the thread has just sent this signal to itself with `tgkill`, through `raise`, `abort` or `pthread_kill`.
fn is_sent_here(info: &Info, thread: &Thread, call: Option<Interrupted>) -> bool {
    let us = [u64::from(control::pid()), u64::from(thread.tid.get()), info.number as u64];
    // A replay of a recorded environment does not send job control signals, so their delivery must be recorded.
    let is_job_control = JOB_CONTROL.contains(&info.number) && control::has_environment();
    // Only the call's arguments are still in the registers. `pthread_sigqueue` has the same ones, hence the test of
    // `si_code`.
    info.code == SI_TKILL && !is_job_control && call.is_some_and(|c| c.finished && c.result == 0 && c.arguments == us)
}

/// `SIGCONT` and the signals that stop a process.
const JOB_CONTROL: core::ops::RangeInclusive<i32> = 18..=22;

/// Whether the system call that just returned raised this signal for its own thread. Without a recorded environment,
/// replay repeats the call, and the signal recurs.
fn recurs_in_replay(info: &Info, thread: &Thread, pc: usize, call: Option<Interrupted>) -> bool {
    const SIGPIPE: u64 = constants::SIGPIPE as u64;
    const SIGXFSZ: u64 = constants::SIGXFSZ as u64;
    let Some(call) =
        call.filter(|c| c.finished && !control::has_environment() && !control::quirks().drops_reserved_signals)
    else {
        return false;
    };
    let (pid, tid, number) = (u64::from(control::pid()), u64::from(thread.tid.get()), info.number as u64);
    match call.result as isize {
        syscall::EPIPE => number == SIGPIPE,
        syscall::EFBIG => number == SIGXFSZ,
        // `tkill` and `rt_tgsigqueueinfo`; also `kill` and `rt_sigqueueinfo` in the main thread, which the kernel
        // prefers.
        0 => {
            is_in_syscall_function(pc) && (call.arguments[..2] == [tid, number] || call.arguments == [pid, tid, number])
        }
        _ => false,
    }
}

/// Whether `pc` is in libc's `syscall` function.
fn is_in_syscall_function(pc: usize) -> bool {
    const LONGEST: usize = 64;
    let start = real::at::system_call.address();
    (start..start + LONGEST).contains(&pc)
}

/// Whether a thread that is blocked in a system call is inside an interceptor: in a cancellation point with a
/// registered frame, or in a futex wait that libc made and the program did not request through `syscall`.
fn is_in_interceptor(pc: usize, call: Interrupted) -> bool {
    const FUTEX_COMMANDS: u64 = 0x7F;
    const FUTEX_WAITS: [u64; 4] = [0, 6, 9, 13];
    const NUMBERS: [u64; 2] = [FUTEX as u64, RESTART_SYSCALL as u64];
    let top = tls::get::<{ tls::FRAMES }>() as *const Frame;
    // SAFETY: `top` is null or a registered frame that is still on this thread's stack.
    let unwound = if top.is_null() { None } else { unsafe { (*top).unwound } };
    let points = [cancel::unwound as *const (), condition::unwound as *const ()];
    if unwound.is_some_and(|f| points.contains(&(f as *const ()))) {
        return true;
    }
    // `sigreturn` takes no arguments, so its registers may happen to look like a futex wait.
    if call.number.is_some_and(|number| !NUMBERS.contains(&number)) {
        return false;
    }
    FUTEX_WAITS.contains(&(call.arguments[1] & FUTEX_COMMANDS)) && !is_in_syscall_function(pc)
}
