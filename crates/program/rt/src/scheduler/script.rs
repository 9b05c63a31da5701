//! Logs the runs of a recording for `relive hunt --why`, and makes the threads follow a script of such runs.
//!
//! A thread's priority is the place of its next run in the script. A logged schedule thus repeats exactly, and an edited one
//! is followed as closely as the program allows. Everything here runs natively.

use super::policy;
use super::queue::{self, Members};
use crate::state::control;
use crate::state::thread::Thread;
use core::cell::Cell;
use core::ptr::null_mut;
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicPtr, AtomicU8, AtomicU32, AtomicU64};
use relive_dbi::{Context, Gpr};
use relive_strategy::{priority, random};
use relive_sys::linux::{clock, syscall};
use relive_trace::control::scheduler::{Member, strategy};
use relive_trace::script::{Preemption, ScriptFile, ThreadRun, Window};

/// How much longer than twice its logged wait the other threads wait for a thread whose run it is. Then the next thread
/// runs, and the log has that order.
const PATIENCE_NS: u64 = 50_000_000;
const SITES: usize = 1 << 20;

/// How often each site has been reached. Sites that collide share a count, which does not disturb an unedited script.
type Hits = [AtomicU32; SITES];

static FILE: AtomicPtr<ScriptFile> = AtomicPtr::new(null_mut());
static HITS: AtomicPtr<Hits> = AtomicPtr::new(null_mut());
static PROCESS_KEY: AtomicU64 = AtomicU64::new(0);

/// A thread's position in the script and in the log.
#[derive(Debug)]
pub(super) struct State {
    pub(super) key: Cell<u64>,
    /// Its next stop follows a synchronisation call, or is a point at an atomic instruction.
    pub(super) has_synchronised: Cell<bool>,
    /// Its stack pointer at its first stop.
    stack_base: Cell<u64>,
    /// Its last site, the hits of that, and its ticks then.
    site: Cell<(u64, u64, u64)>,
    /// The index of its current or next run in the script.
    next: Cell<Option<usize>>,
    /// The index of its next run with a preemption. After an edit the thread may get there without the waits before it.
    next_preempted: Cell<Option<usize>>,
    /// It has reached that preemption.
    is_due: Cell<bool>,
    /// The index of its last run in the log.
    logged: Cell<usize>,
    /// Where it is being preempted.
    preemption: Cell<Option<Preemption>>,
    window: Cell<Option<Window>>,
    blocked_since_ns: Cell<u64>,
    waited_ns: Cell<u64>,
    /// The length of a wait that has expired at once, because the script says that it did expire.
    skipped_ns: Cell<u64>,
}

impl State {
    pub(super) const NEW: Self = Self {
        key: Cell::new(0),
        has_synchronised: Cell::new(false),
        stack_base: Cell::new(0),
        site: Cell::new((0, 0, 0)),
        next: Cell::new(None),
        next_preempted: Cell::new(None),
        is_due: Cell::new(false),
        logged: Cell::new(usize::MAX),
        preemption: Cell::new(None),
        window: Cell::new(None),
        blocked_since_ns: Cell::new(0),
        waited_ns: Cell::new(0),
        skipped_ns: Cell::new(0),
    };

    fn run(&self) -> Option<ThreadRun> {
        scripted(self.next.get()?)
    }

    /// Finds the thread's first run from index `start` on.
    fn seek(&self, file: &ScriptFile, start: usize) {
        let length = file.script.len().min(file.script_length.load(Relaxed) as usize);
        let mut own = (start..length).filter(|&index| file.script[index][0].load(Relaxed) == self.key.get()).peekable();
        self.next.set(own.peek().copied());
        if self.is_due.take() || start == 0 {
            self.next_preempted.set(own.find(|&index| scripted(index).is_some_and(|run| run.preemption.is_some())));
        }
    }

    /// The tick and the address of the thread's next preemption, if that comes before its next site.
    fn goal(&self) -> Option<(u64, u64)> {
        let run = scripted(self.next_preempted.get()?)?;
        let wanted = run.window.map_or(run.preemption?, |window| window.start);
        let (site, hit, ticks) = self.site.get();
        ((wanted.site, wanted.hit) == (site, hit)).then_some((ticks + wanted.ticks, wanted.ip))
    }

    /// The number of the tick from which the thread must step.
    pub(super) fn step_from(&self) -> u64 {
        self.goal().map_or(u64::MAX, |(tick, _)| tick)
    }
}

#[inline]
pub(super) fn file() -> Option<&'static ScriptFile> {
    // SAFETY: the pointer is null, or a mapping of that size which is never removed.
    unsafe { FILE.load(Relaxed).as_ref() }
}

fn scripted(index: usize) -> Option<ThreadRun> {
    Some(ThreadRun::decode(file()?.script[index].each_ref().map(|word| word.load(Relaxed))))
}

/// The file, if it holds a script for this recording.
fn followed_file() -> Option<&'static ScriptFile> {
    let file = file()?;
    policy::has_strategy(strategy::SCRIPT).then_some(file)
}

pub(super) fn is_followed() -> bool {
    followed_file().is_some()
}

pub(super) fn mix(hash: u64, word: u64) -> u64 {
    random::output(hash.wrapping_add(random::STEP) ^ word)
}

pub(super) fn process_key() -> u64 {
    PROCESS_KEY.load(Relaxed)
}

/// Adds to what tells this process from the others: a byte of its arguments, or its number among the children of a fork.
pub(super) fn extend_process_key(word: u64) {
    PROCESS_KEY.store(mix(PROCESS_KEY.load(Relaxed), word), Relaxed);
}

/// Called at the start of a program, which may read a clock long before it has a second thread.
pub(super) fn image_starts(thread: &Thread) {
    if control::mode() != control::Mode::Record {
        return;
    }
    open();
    log_process_key();
    super::stalls::open();
    // At the syscall level the thread has begun its first run before the process had a key. In a plain run it had no
    // points until now, and its first one must be the same as under a script, because each site is named relative to that.
    if thread.serial.is_on() {
        policy::begin();
        added(thread, None);
        run_begins(thread, false);
        if file().is_some() {
            super::recording::start_points(thread);
        }
    }
}

pub(super) fn log_process_key() {
    let word = file().and_then(|file| file.process_keys.get(control::process() as usize));
    word.inspect(|word| word.store(process_key(), Relaxed));
}

/// Maps the launcher's file with this `path`, if there is one.
pub(super) fn map<T, const N: usize>(path: &[AtomicU8; N]) -> Option<*mut T> {
    let path = path.each_ref().map(|byte| byte.load(Relaxed));
    if path[0] == 0 {
        return None;
    }
    let fd = u32::try_from(syscall::open(&path, syscall::O_RDWR)).ok()?;
    let file = syscall::mmap(size_of::<T>(), syscall::MAP_SHARED, fd as i32, 0);
    syscall::close(fd);
    Some(usize::try_from(file).ok()? as *mut T)
}

/// Maps the file. If that fails, the process logs no runs, and the launcher finds that its schedule does not repeat.
fn open() -> Option<()> {
    let file = map(&policy::chaos().script_path)?;
    let hits = syscall::mmap(size_of::<Hits>(), syscall::MAP_PRIVATE_ANONYMOUS, -1, 0);
    HITS.store(usize::try_from(hits).ok()? as *mut Hits, Relaxed);
    FILE.store(file, Relaxed);
    Some(())
}

/// Called when `thread` has been added to the run queue. The first thread of a process has no `creator`.
pub(super) fn added(thread: &Thread, creator: Option<&Thread>) {
    let state = &thread.serial.recording.script;
    state.key.set(match creator {
        Some(creator) => mix(creator.serial.recording.script.key.get(), !u64::from(thread.child_number.get())),
        None => PROCESS_KEY.load(Relaxed),
    });
    if let Some(file) = followed_file() {
        state.seek(file, 0);
        let own = queue::member(thread.serial.recording.member.get());
        own.priority
            .store(state.next.get().map_or(priority::lowered(own.arrival.load(Relaxed)), priority::scripted), Relaxed);
    }
}

/// Called once for each execution of an instruction before which the thread stops. Returns whether the script preempts it.
pub(super) fn at_stop(thread: &Thread, context: &Context) -> bool {
    // SAFETY: as for `FILE`.
    let Some(hits) = (unsafe { HITS.load(Relaxed).as_ref() }) else { return false };
    let state = &thread.serial.recording.script;
    let now = thread.serial.progress().ticks();
    if state.has_synchronised.take() {
        // The thread has taken a shorter path than the one on which it was preempted.
        if state.goal().is_some() {
            state.is_due.set(true);
        }
        let pointer = context.general[usize::from(Gpr::RSP.number())];
        if state.stack_base.get() == 0 {
            state.stack_base.set(pointer);
        }
        let site = mix(mix(state.key.get(), context.ip), state.stack_base.get().wrapping_sub(pointer));
        let hit = hits[site as usize % SITES].fetch_add(1, Relaxed);
        state.site.set((site, hit.into(), now));
    }
    if state.goal().is_some_and(|goal| (now, context.ip) >= goal) {
        state.is_due.set(true);
    }
    state.is_due.get()
}

/// How the script says that a wait ends which the thread is about to begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Expires,
    IsWoken,
    Unknown,
}

/// Looks up how the wait of `length_ns` ends. One that expires does so at once, and the script then keeps the thread back.
pub(super) fn begin_wait(thread: &Thread, length_ns: u64) -> Ending {
    let state = &thread.serial.recording.script;
    let (Some(file), Some(index)) = (followed_file(), state.next.get()) else { return Ending::Unknown };
    let length = file.script.len().min(file.script_length.load(Relaxed) as usize);
    let following = (index + 1..length).find(|&later| file.script[later][0].load(Relaxed) == state.key.get());
    match following.and_then(scripted) {
        _ if state.run().is_none_or(|run| run.preemption.is_some()) => Ending::Unknown,
        Some(ThreadRun { waited_ns: 0, .. }) => Ending::IsWoken,
        // After an edit, that run may follow another wait than this one.
        Some(run) if run.waited_ns >= length_ns / 2 => {
            state.skipped_ns.set(run.waited_ns);
            Ending::Expires
        }
        _ => Ending::Unknown,
    }
}

/// Whether the script says when the thread runs next.
pub(super) fn has_next_run(thread: &Thread) -> bool {
    is_followed() && thread.serial.recording.script.next.get().is_some()
}

/// Called before the thread is preempted at `ip`. Under a script the end of a slice counts as a yield, since no edit removes it.
pub(super) fn preempts(thread: &Thread, ip: u64, window: Option<Window>) {
    let state = &thread.serial.recording.script;
    if !is_followed() || state.is_due.get() {
        state.preemption.set(Some(place(thread, ip)));
        state.window.set(window);
    }
}

/// Where the thread is, if it has stopped at `ip`.
pub(super) fn place(thread: &Thread, ip: u64) -> Preemption {
    let (site, hit, since) = thread.serial.recording.script.site.get();
    Preemption { site, hit, ticks: thread.serial.progress().ticks() - since, ip }
}

/// The window of the preemption that is due, if it has one.
pub(super) fn window(thread: &Thread) -> Option<Window> {
    scripted(thread.serial.recording.script.next_preempted.get()?)?.window
}

fn log(file: &ScriptFile, thread: &Thread, ticket: u64, run_ticks: u64) {
    let state = &thread.serial.recording.script;
    let Some(words) = file.log.get(state.logged.get()) else { return };
    let run = ThreadRun {
        thread_key: state.key.get(),
        process_key: PROCESS_KEY.load(Relaxed),
        preemption: state.preemption.get(),
        window: state.window.get(),
        waited_ns: state.waited_ns.get(),
        process: control::process(),
        is_shared: queue::is_shared(),
        end: [thread.serial.anchors.get(), thread.serial.ticks()],
        ticket,
        run_ticks,
    };
    for (word, value) in words.iter().zip(run.encode()) {
        word.store(value, Relaxed);
    }
}

/// Called when the thread has become the holder. The run is logged now, because a crash may end it.
pub(super) fn run_begins(thread: &Thread, has_woken_itself: bool) {
    let Some(file) = file() else { return };
    let state = &thread.serial.recording.script;
    let is_last = file.log_length.load(Relaxed) as usize == state.logged.get().wrapping_add(1);
    let was_preempted = state.preemption.take().is_some();
    state.window.set(None);
    if !(was_preempted && is_last) {
        state.logged.set(file.log_length.fetch_add(1, Relaxed) as usize);
        let has_waited = has_woken_itself && !was_preempted;
        let waited_ns = if has_waited { clock::monotonic_ns() - state.blocked_since_ns.get() } else { 0 };
        state.waited_ns.set(waited_ns.max(state.skipped_ns.take()));
    }
    log(file, thread, queue::domain().ticket.load(Relaxed), 0);
}

/// Takes the thread's last run out of the log, because it has ended before its first instruction.
pub(super) fn retract(thread: &Thread) {
    if let Some([thread_key, ..]) = file().and_then(|file| file.log.get(thread.serial.recording.script.logged.get())) {
        thread_key.store(0, Relaxed);
    }
}

/// Called under the queue's lock when the thread has its new state, before the next holder is chosen.
pub(super) fn run_ends(thread: &Thread) {
    let Some(file) = file() else { return };
    let recording = &thread.serial.recording;
    let state = &recording.script;
    let run_ticks = thread.serial.progress().ticks().saturating_sub(thread.serial.run_start.get());
    log(file, thread, queue::domain().ticket.load(Relaxed).saturating_sub(1), run_ticks);
    let own = queue::member(recording.member.get());
    let can_run = queue::State::of(own) == queue::State::Runnable;
    if !can_run {
        state.blocked_since_ns.set(clock::monotonic_ns());
    }
    if !is_followed() {
        return;
    }
    let is_complete = state.is_due.get() || state.run().is_some_and(|run| run.preemption.is_none());
    let ended = if state.is_due.get() { &state.next_preempted } else { &state.next };
    if is_complete && let Some(index) = ended.get() {
        state.seek(file, index + 1);
    }
    let arrival = own.arrival.load(Relaxed);
    let priority = match state.next.get() {
        // A thread that spins on the way to its preemption must let the others run.
        Some(index) if is_complete || !can_run => priority::scripted(index),
        _ if can_run => priority::held_back(arrival),
        _ => priority::lowered(arrival),
    };
    own.priority.store(priority, Relaxed);
    let until = match state.run() {
        Some(ThreadRun { waited_ns: waited @ 1.., .. }) => state.blocked_since_ns.get() + 2 * waited + PATIENCE_NS,
        _ => 0,
    };
    file.awaited_until_ns[recording.member.get() as usize].store(until, Relaxed);
}

/// Whether `chosen` must wait, because one of `members` comes earlier in the script and should wake up soon.
pub(super) fn must_wait<'a>(chosen: &Member, mut members: impl Members<'a>) -> bool {
    let Some(file) = followed_file() else { return false };
    let priority = chosen.priority.load(Relaxed);
    members.any(|(index, other)| {
        other.priority.load(Relaxed) > priority
            && match queue::State::of(other) {
                queue::State::InKernel | queue::State::WaitingTimed => {
                    file.awaited_until_ns[index as usize].load(Relaxed) > clock::monotonic_ns()
                }
                state => state == queue::State::Runnable,
            }
    })
}
