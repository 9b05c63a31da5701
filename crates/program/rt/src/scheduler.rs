//! The serial scheduler: one thread runs at a time, and every context switch is recorded.
//!
//! The scheduler lies below the rest of the runtime, where the kernel would. Events and system calls are recorded and
//! replayed as at the other levels. The translator passes it every system call and every thread that has used up its
//! budget of ticks. `docs/internals/serial.md` describes the design.
//!
//! A thread's position is its number of anchors, and of ticks since the last anchor. Ticks are not counted in the
//! runtime, nor in libc while the runtime has called it, because that code differs between recording and replay.

mod arguments;
mod blocking;
mod code;
mod debugger;
mod delaying;
pub(crate) mod direct;
mod driven;
pub(crate) mod footprint;
mod futex;
pub(crate) mod holds;
mod hooks;
pub(crate) mod inputs;
mod inspection;
pub(crate) mod leaving;
mod log;
pub(crate) mod marks;
mod membarrier;
pub mod outside;
mod perturbation;
mod policy;
mod queue;
mod recording;
mod replaying;
pub(crate) mod restoring;
mod sampling;
mod script;
pub(crate) mod slow_clocks;
pub(crate) mod stalls;
mod starting;
mod stopping;
mod store_buffer;

use crate::state::cell::{OnlyCells, Replaceable};
use crate::state::control::{self, Mode};
use crate::state::level::is_syscall_level;
use crate::state::thread::{self, Thread};
use core::cell::Cell;
use relive_dbi::{Context, Progress};
use relive_order::Kind;
use relive_syscall_table::Before;
use relive_trace::control::debugger::ThreadView;
use relive_trace::schedule::{Entry, Position, Wake};

pub(crate) use blocking::may_wait;
pub(crate) use code::{is_in_libc, note_code, note_vdso};
pub(crate) use debugger::names::Name as ThreadName;
pub use debugger::signals::before_handler;
pub(crate) use debugger::uncounted::{at_fork, at_syscall};
pub use debugger::uncounted::{at_mpi_step, at_restored_write};
pub(crate) use debugger::{allow_checkpoint, hold, signals::before_fatal_signal};
pub(crate) use debugger::{locks, note_code as note_library};
pub use replaying::is_in_last_runs;

pub use driven::leave_natively;
pub(crate) use driven::{holding, is_driven, yield_to};
pub use hooks::install;
pub use inspection::position_in_run;
pub use perturbation::wakes_spuriously;
pub(crate) use policy::has_option;
pub(crate) use policy::is_chaotic;
pub(crate) use recording::{request_point, request_point_at_event, request_stop};
pub(crate) use replaying::{before_call, before_event, before_record_free_event, drop_switches, give_up_run};
pub use replaying::{cancellation_begins, cancellation_unwound};
pub use starting::image_starts;
pub(crate) use starting::{
    after_syscall, arms_timer, before_thread, forked, has_had_threads, note_action, open, thread_started,
};
pub use starting::{before_library_threads, before_native_threads};

/// A thread's state at the serial level.
pub struct Serial {
    /// The thread's tick counter, once it is under the scheduler.
    progress: Cell<Option<&'static Progress>>,
    anchors: Cell<u64>,
    /// The number of ticks at the last anchor.
    base: Cell<u64>,
    /// The number of ticks when its current run began.
    run_start: Cell<u64>,
    /// The number of ticks that [`marks`] has counted.
    counted: Cell<u64>,
    /// At the syscall level: what its last emulated call has read from memory before it began.
    pub(crate) call_sizes: Cell<Before>,
    /// Its PKRU at the end of its last run, if the program uses protection keys.
    pub(crate) key_rights: Cell<Option<u32>>,
    /// The ticks and the address at its last stop.
    last_stop: Cell<(u64, u64)>,
    /// At the syscall level: its last stop has taken it to a signal handler.
    stops_again: Cell<bool>,
    /// The number of occasions so far at which the process could have come under the scheduler.
    triggers: Cell<u64>,
    /// While the thread works [`outside`] its runs: the number of ticks when the last one ended.
    outside_since: Cell<Option<u64>>,
    /// In a replay that the scheduler drives: the numbers of events and ticks at the end of its last run.
    noted: Cell<(u64, u64)>,
    /// In a replay that follows [`holds`]: the instruction before which it always waits, or 0.
    always_held: Cell<u64>,
    activity: Cell<holds::stalls::Activity>,
    /// Where the gdb server finds its registers.
    view: Cell<ThreadView>,
    /// Under that server, its name.
    pub(crate) name: ThreadName,
    /// Under that server, the number of events that it has begun.
    entered: Cell<u64>,
    /// Under that server, its registers when it was last preempted.
    preempted: Cell<Context>,
    /// Under that server, its call of the allocator whose result a scan wants.
    heap_call: Cell<Option<debugger::history::HeapCall>>,
    recording: Replaceable<recording::State>,
    replaying: Replaceable<replaying::State>,
}

// SAFETY: each field is a cell, or consists of cells.
unsafe impl OnlyCells for Serial {}

impl Serial {
    /// The state of a thread that is not under the scheduler.
    pub(crate) const OFF: Self = Self {
        progress: Cell::new(None),
        anchors: Cell::new(0),
        base: Cell::new(0),
        run_start: Cell::new(0),
        counted: Cell::new(0),
        call_sizes: Cell::new(Before([0; _])),
        key_rights: Cell::new(None),
        last_stop: Cell::new((0, 0)),
        stops_again: Cell::new(false),
        triggers: Cell::new(0),
        outside_since: Cell::new(None),
        noted: Cell::new((0, 0)),
        always_held: Cell::new(0),
        activity: Cell::new(holds::stalls::Activity::NONE),
        view: Cell::new(ThreadView {
            context: 0,
            vectors: 0,
            fs_base: 0,
            outer: 0,
            frames: 0,
            name: 0,
            awaited: [0; 4],
        }),
        name: ThreadName::empty(),
        entered: Cell::new(0),
        preempted: Cell::new(Context { general: [0; 16], flags: 0, ip: 0 }),
        heap_call: Cell::new(None),
        recording: Replaceable::new(recording::State::NEW),
        replaying: Replaceable::new(replaying::State::NEW),
    };

    /// Whether the thread's schedule is being recorded or replayed.
    #[inline(always)]
    pub fn is_on(&self) -> bool {
        self.progress.get().is_some() && !is_driven()
    }

    /// The program's thread pointer. Only the thread whose run it is may ask for another one's.
    pub(crate) fn thread_pointer(&self) -> usize {
        self.view.get().fs_base as usize
    }

    /// The number of anchors so far.
    pub(crate) fn anchors(&self) -> u64 {
        self.anchors.get()
    }

    /// The addresses of the thread's registers and of its `xsave` image.
    pub(crate) fn register_addresses(&self) -> [u64; 2] {
        self.progress().register_addresses()
    }

    pub(crate) fn progress(&self) -> &'static Progress {
        self.progress.get().expect("the thread is under the scheduler")
    }

    /// The number of ticks since the last anchor.
    pub(crate) fn ticks(&self) -> u64 {
        self.progress().ticks().wrapping_sub(self.base.get())
    }

    /// Whether this is the thread's first stop before this execution of the instruction. A point at a tick has two.
    fn is_new_stop(&self, ip: u64) -> bool {
        let now = (self.progress().ticks(), ip);
        self.last_stop.replace(now) != now
    }

    /// Starts counting ticks afresh, so that a difference between recording and replay does not outlast an operation.
    #[inline(always)]
    fn anchor(&self) {
        self.anchors.set(self.anchors.get() + 1);
        self.base.set(self.progress().ticks());
    }
}

/// Whether the threads of this process follow a recorded schedule, as opposed to getting a new one.
fn follows_schedule() -> bool {
    control::process_mode() == Mode::Replay && !is_driven()
}

fn position(thread: &Thread) -> Position {
    let is_replay = control::process_mode() == Mode::Replay;
    let events = if is_replay { thread.replay.events() } else { thread.events() };
    Position { anchors: thread.serial.anchors.get(), ticks: thread.serial.ticks(), events }
}

/// Shows a debugger the thread pointer that the calling thread may have changed in its present run.
pub(crate) fn note_thread_pointer() {
    if let Some(thread) = thread::current_if_known() {
        thread.serial.view.update(|view| ThreadView { fs_base: crate::state::level::program_thread_pointer(), ..view });
    }
}

/// Whether events of this kind are anchors. The others have fast paths, which must not pay for the serial level.
#[inline(always)]
pub(crate) const fn is_anchor(kind: Kind) -> bool {
    !matches!(kind, Kind::Lock | Kind::Unlock | Kind::Atomic)
}

/// Called when a recording has taken an event.
#[inline(always)]
pub(crate) fn recorded_event(thread: &Thread, kind: Kind) {
    if is_anchor(kind) && thread.serial.is_on() {
        thread.serial.anchor();
        if kind == Kind::ThreadExit {
            recording::allow_preemption(thread);
        }
    }
}

/// Called when an emulated system call other than a clock read has been recorded or replayed.
#[inline]
pub(crate) fn completed_call(thread: &Thread) {
    if thread.serial.is_on() {
        thread.serial.anchor();
        replaying::set_budget(&thread.serial);
    }
}

/// Makes an anchor where there is no event. A replay first makes the switches that the recording made before it.
#[inline]
pub fn anchor(thread: &Thread) {
    if control::process_mode() == Mode::Replay {
        before_call(thread);
    }
    completed_call(thread);
}

/// Called when the thread's process begins to count ticks. A hunt counts them from the start of a run, so one begins here.
pub(crate) fn ticks_begin(thread: &Thread) {
    anchor(thread);
    if !follows_schedule() && (is_chaotic() || stalls::is_on()) {
        recording::suspend(thread, Entry::Wait(position(thread)), queue::State::Runnable, |_| {});
        recording::await_run(thread, None);
        recording::resume(thread, Wake::Woken);
    }
    anchor(thread);
}

/// Called before code that makes other ticks in a replay. A recording does not preempt the thread for a while.
pub fn unrepeatable_code_begins() {
    if let Some(thread) = crate::state::thread::current_if_known().filter(|thread| thread.serial.is_on())
        && !follows_schedule()
    {
        recording::skip_handler(thread, false);
    }
}

/// Called when the unwinder returns to the program. It has called libc for each of the runtime's frames, whose number differs
/// in a replay.
pub fn unwinder_returns() {
    let Some(thread) = crate::state::thread::current_if_known().filter(|thread| thread.serial.is_on()) else { return };
    if !control::quirks().lacks_unwinder_anchors {
        thread.serial.anchor();
        if follows_schedule() {
            replaying::set_budget(&thread.serial);
        } else {
            recording::allow_preemption(thread);
        }
    }
}

/// Called when a signal handler of the program has returned. Its last instructions and those that it interrupted would
/// otherwise share a tick, and could have the same address.
pub fn handler_returned(thread: &Thread) {
    thread.serial.progress.get().inspect(|progress| progress.tick());
}

/// In a replay, runs `wait`, which waits for something that the kernel had already done at this point of the recording.
/// The schedule has no switch for it.
pub fn without_switch<R: Default>(wait: impl FnOnce() -> R) -> R {
    if !thread::current_if_known().is_some_and(|thread| thread.serial.is_on()) {
        return wait();
    }
    let mut result = R::default();
    natively(|| result = wait());
    result
}

/// Whether the thread has a run of a recorded schedule. The other threads of its process then stand where they did in the
/// recording.
pub fn replays_run(thread: &Thread) -> bool {
    follows_schedule() && thread.serial.replaying.has_run()
}

/// Runs `work` natively, with signals deferred. The calling thread must be translated.
fn natively<F: FnOnce()>(work: F) {
    extern "C" fn call<F: FnOnce()>(work: usize) {
        // SAFETY: the argument is the address of the local below, which outlives this call.
        let mut work = unsafe { (*(work as *mut Option<F>)).take() };
        // SAFETY: this is the function of a native call.
        unsafe { relive_dbi::outside_cache(&mut || work.take().into_iter().for_each(|work| work())) };
    }
    if is_syscall_level() {
        return work();
    }
    let mut work = Some(work);
    relive_dbi::native(call::<F>, (&raw mut work).addr());
}

/// Whether each instruction must run at its own address, for the gdb server's breakpoints or for the holds of a search.
/// Ordered instructions then become traps, and the translator makes a jump of each.
pub(crate) fn needs_own_addresses() -> bool {
    control::is_debugged() || holds::are_followed() && !control::quirks().has_exclusive_atomics
}
