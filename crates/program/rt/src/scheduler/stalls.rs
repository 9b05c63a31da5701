//! Logs the visits of a hunt's run, and makes the stalls that its [file](relive_trace::stalls) plans.
//!
//! A stalled thread is like one that the kernel does not run: its handlers wait too. In the trace a stall is at most an
//! ordinary context switch, so a replay needs none of this.

pub(crate) mod calls;
mod objects;
pub(crate) mod variations;
pub(super) mod waiters;

use super::queue::State::InKernel;
use super::{policy, position, recording, script, slow_clocks, without_switch};
use crate::state::control::{self, Mode};
use crate::state::thread::Thread;
use crate::upcalls::untranslated;
use core::cell::Cell;
use core::ffi::CStr;
use core::ptr::null_mut;
use core::sync::atomic::Ordering::{Relaxed, Release};
use core::sync::atomic::{AtomicBool, AtomicPtr, AtomicU32, AtomicU64};
use relive_dbi::{Context, Gpr};
use relive_strategy::Decision;
use relive_sys::image::elf::is_go_program;
use relive_sys::linux::clock::{self, Deadline};
use relive_sys::linux::syscall;
use relive_trace::schedule::Entry;
use relive_trace::script::source;
use relive_trace::stalls::{
    Action, CHANGES_MAX, Change, Kind, Location, NEXT_INTERACTION, NEXT_WAKE_UP, PLACES, StallFile, VISITS_MAX, Visit,
};

const SECOND: u64 = 1_000_000_000;
/// The stacks of threads and of goroutines end at a multiple of this.
const STACK_ALIGNMENT: u64 = 2048;
/// A log of this length gets only a sample of the points and of the readings of clocks. The start of node or of a JVM
/// would otherwise fill it before the first test.
const CROWDED: u64 = VISITS_MAX as u64 / 16;
/// That sample has the first few after each interaction, and then ever fewer.
const SAMPLED_FIRST: u64 = 4;

static FILE: AtomicPtr<StallFile> = AtomicPtr::new(null_mut());
/// A bit for each signal for which the program has a handler.
static HANDLED: AtomicU64 = AtomicU64::new(0);
/// Go gives the same work to another thread in each run, so the threads of such a program share their places.
static IS_GO: AtomicBool = AtomicBool::new(false);

/// What a thread under the scheduler has yet to visit.
#[derive(Debug)]
pub(super) struct State {
    /// The kind of the visit at its next stop.
    pub(super) due: Cell<Option<Kind>>,
    /// The system call whose return is a wake-up, and a hash of its code.
    waiting_call: Cell<Option<(usize, u64)>>,
    /// The key of the thread that it has woken last.
    woken: Cell<u64>,
    /// The index of the change after its last one.
    next_change: Cell<Option<u64>>,
    /// Its points and its readings of clocks since its last interaction.
    points: Cell<u64>,
    readings: Cell<u64>,
}

impl State {
    pub(super) const NEW: Self = Self {
        due: Cell::new(None),
        waiting_call: Cell::new(None),
        woken: Cell::new(0),
        next_change: Cell::new(None),
        points: Cell::new(0),
        readings: Cell::new(0),
    };

    /// Counts a visit of this `kind`, and returns whether a log of this `length` has room for it.
    fn has_room(&self, kind: Kind, length: u64) -> bool {
        if kind.is_interaction() {
            self.points.set(0);
            self.readings.set(0);
        }
        let count = match kind {
            Kind::Point => &self.points,
            Kind::OtherClock => &self.readings,
            _ => return true,
        };
        let number = count.replace(count.get() + 1);
        length < CROWDED || length < VISITS_MAX as u64 / 2 && is_sampled(number, SAMPLED_FIRST)
    }

    /// The change that is planned for `visit`, after its index.
    fn planned(&self, file: &StallFile, visit: &Visit) -> Option<(u64, Action)> {
        for (index, words) in (0..).zip(&file.changes) {
            let [place, number, ..] = words;
            let is_next = self.next_change.get() == Some(index);
            let is_here = match place.load(Relaxed) {
                0 => break,
                NEXT_WAKE_UP => is_next && visit.kind == Kind::Woken,
                NEXT_INTERACTION => is_next && visit.kind.is_interaction(),
                place => place == visit.place && number.load(Relaxed) == visit.number,
            };
            if is_here {
                self.next_change.set(Some(index + 1));
                return Some((index, Change::decode(words.each_ref().map(|word| word.load(Relaxed)))?.action));
            }
        }
        None
    }
}

#[inline]
fn file() -> Option<&'static StallFile> {
    // SAFETY: the pointer is null, or a mapping of that size which is never removed.
    unsafe { FILE.load(Relaxed).as_ref() }
}

/// Whether this is a recording that logs its visits.
#[inline]
pub(crate) fn is_on() -> bool {
    file().is_some() && control::mode() == Mode::Record
}

/// Whether an arrival at this instruction is a visit of the kind [`Kind::Listed`].
pub(super) fn is_listed(address: u64) -> bool {
    is_on() && policy::is_adversarial() && policy::lists_any(&(address..address + 1))
}

fn now(clock: usize) -> u64 {
    slow_clocks::shown(clock, clock::now(clock))
}

/// A visit that the thread is making.
#[derive(Debug)]
pub(crate) struct Arrival {
    visit: Visit,
    /// Its index in the log.
    index: Option<usize>,
    /// The change that is planned for it, after the index of that.
    planned: Option<(u64, Action)>,
}

/// Whether `number` is among the `first` ones, or among the ever rarer later ones.
fn is_sampled(number: u64, first: u64) -> bool {
    number.is_multiple_of((number / first + 1).next_power_of_two())
}

/// The log gets ever fewer of the visits to a hot place.
fn is_logged(visit: &Visit) -> bool {
    let first = match visit.kind {
        Kind::Input => return visit.number < VISITS_MAX as u64 / 2,
        Kind::Point => 8,
        Kind::AfterWake | Kind::Woken | Kind::WallClock | Kind::OtherClock | Kind::Listed => 128,
        _ => 1024,
    };
    is_sampled(visit.number, first)
}

fn location(thread: &Thread, call: Option<usize>) -> Location {
    let ticket = recording::ticket(thread).filter(|_| !untranslated::is_on());
    let count = match ticket {
        Some(_) => thread.serial.progress().ticks().wrapping_sub(thread.serial.run_start.get()),
        None => call.map_or(0, calls::count),
    };
    let call = call.map(|number| number as u64);
    Location { process: control::process(), thread: thread.index.get(), ticket, count, call, ip: 0 }
}

impl Arrival {
    /// Counts and logs `visit`. `code` tells the thread's places of that kind apart.
    fn new(thread: &Thread, code: u64, mut visit: Visit) -> Option<Self> {
        let file = file()?;
        let state = &thread.serial.recording;
        if state.is_spared.get() && visit.kind != Kind::Input {
            return None;
        }
        let has_own_places = thread.serial.is_on() && !IS_GO.load(Relaxed);
        let key = if has_own_places { state.script.key.get() } else { script::process_key() };
        visit.place = match visit.kind {
            Kind::Listed => script::process_key() ^ visit.location.ip,
            kind => script::mix(script::mix(key, kind as u64), code),
        };
        let counts = &file.counts[usize::from(visit.kind == Kind::Point)];
        visit.number = counts[visit.place as usize % PLACES].fetch_add(1, Relaxed).into();
        let planned = state.stalls.planned(file, &visit);
        let has_room = state.stalls.has_room(visit.kind, file.log_length.load(Relaxed));
        let mut arrival = Self { visit, index: None, planned };
        if planned.is_some() || has_room && is_logged(&visit) {
            arrival.visit.start_ns = now(source::MONOTONIC);
            let next = file.log_length.fetch_add(1, Relaxed) as usize;
            // A change takes the place of another visit in a full log.
            arrival.index =
                Some(planned.map_or(next, |(index, _)| next.min(VISITS_MAX - CHANGES_MAX + index as usize)));
            arrival.write();
        }
        Some(arrival)
    }

    fn write(&self) {
        let Some(words) = self.index.and_then(|index| file()?.log.get(index)) else { return };
        words.iter().zip(self.visit.encode()).for_each(|(word, value)| word.store(value, Release));
    }

    /// Logs the end of a wait.
    pub(crate) fn end(mut self) {
        self.visit.end_ns = now(source::MONOTONIC);
        self.write();
    }
}

/// A stall that has begun. It is logged already, because the process may not outlive it.
struct Stall {
    end: Deadline,
    only_yields: bool,
    is_scheduled: bool,
}

impl Stall {
    /// Makes the visit, and returns the stall that is planned for it.
    fn at(thread: &Thread, code: u64, visit: Visit) -> Option<Self> {
        let mut arrival = Arrival::new(thread, code, visit)?;
        let (index, action) = arrival.planned?;
        let left_ns = || SECOND - now(source::REALTIME) % SECOND + super::inputs::COARSE_NS;
        let length_ns = match action {
            Action::Stall(length_ns) => length_ns,
            Action::EndSecond(most_ns) => Some(left_ns()).filter(|&left_ns| left_ns <= most_ns)?,
            Action::SkipSecond => {
                policy::chaos().wall_clock_offset_ns.fetch_add(left_ns(), Relaxed);
                return None;
            }
            Action::ShortRead(_) | Action::Reorder(_) => return None,
        };
        arrival.visit.change = Some(index);
        arrival.visit.end_ns = arrival.visit.start_ns.saturating_add(length_ns);
        arrival.write();
        let real_ns = slow_clocks::real_length(length_ns);
        let only_yields = length_ns == 0 && visit.kind == Kind::Listed;
        // A thread that only yields stays runnable, so it can't be taken for a part of a deadlock.
        if !only_yields {
            policy::chaos().stalled_until_ns.fetch_max(clock::monotonic_ns().saturating_add(real_ns), Relaxed);
        }
        Some(Self { end: Deadline::after(real_ns), only_yields, is_scheduled: thread.serial.is_on() })
    }

    /// Whether the translator keeps a signal back on which the kernel would act at once.
    fn is_killed(&self) -> bool {
        // SAFETY: a thread under the scheduler is translated, and sleeps natively.
        let signal = if self.is_scheduled { unsafe { relive_dbi::deferred_signal() } } else { None };
        signal.is_some_and(|signal| HANDLED.load(Relaxed) & 1u64.rotate_left(signal) == 0)
    }

    /// A thread under the scheduler must call this natively.
    fn sleep(&self) {
        let never = AtomicU32::new(0);
        while let left_ns @ 1.. = self.end.nanoseconds_left()
            && !self.is_killed()
        {
            clock::futex_wait(&never, 0, Some(left_ns));
        }
    }

    /// Sleeps where a replay could make no context switch, so the other threads of the process wait too.
    fn hold_process(&self) {
        without_switch(|| self.sleep());
    }

    /// Sleeps between two runs of the thread.
    fn let_others_run(&self, thread: &Thread, entry: Entry) {
        if self.only_yields {
            return recording::switch(thread, Decision::Yield, entry);
        }
        recording::suspend(thread, entry, InKernel, |_| {});
        self.sleep();
        recording::continue_or_resume(thread, None);
    }
}

/// Called when the program sets a signal's action.
pub(super) fn note_action(signal: u32, has_handler: bool) {
    HANDLED.fetch_and(!1u64.rotate_left(signal), Relaxed);
    HANDLED.fetch_or(u64::from(has_handler).rotate_left(signal), Relaxed);
}

/// Whether the program has a handler of `SIGHUP`, `SIGINT`, `SIGQUIT` or `SIGTERM`.
pub(super) fn handles_termination() -> bool {
    const TERMINATING: u64 = 1 << 1 | 1 << 2 | 1 << 3 | 1 << 15;
    HANDLED.load(Relaxed) & TERMINATING != 0
}

/// Maps the file at the start of a recorded program. If that fails, the process has no stalls.
pub(super) fn open() {
    if let Some(pointer) = script::map::<StallFile, _>(&policy::chaos().stalls_path) {
        // SAFETY: the mapping has that size, and is never removed.
        let file = unsafe { &*pointer };
        crate::state::footprint::start(&file.footprint);
        FILE.store(if file.has_visits.load(Relaxed) == 0 { null_mut() } else { pointer }, Relaxed);
    } else {
        // The runs of a hunt share their translations only if all later mappings have the same addresses.
        syscall::mmap(size_of::<StallFile>(), syscall::MAP_PRIVATE_ANONYMOUS, -1, 0);
    }
}

/// Called at the start of an image at the syscall level, with the path of its file.
pub(crate) fn note_program(path: &CStr) {
    IS_GO.store(policy::chaos().stalls_path[0].load(Relaxed) != 0 && is_go_program(path.to_bytes_with_nul()), Relaxed);
}

/// Called before the first instruction of a program, or of a fork child.
pub(super) fn process_starts(thread: &Thread) {
    if !is_on() {
        return;
    }
    calls::reset_counts();
    // The parent's further stalls are not the child's.
    thread.serial.recording.stalls.next_change.set(None);
    let visit = Visit { kind: Kind::Start, location: location(thread, None), ..Visit::default() };
    Stall::at(thread, 0, visit).inspect(Stall::hold_process);
}

/// Called at a stop at which the thread may be preempted.
pub(super) fn at_point(thread: &Thread, context: &Context, kind: Kind) {
    // Without ticks a replay could not find it.
    if untranslated::is_on() {
        return;
    }
    let depth = context.general[usize::from(Gpr::RSP.number())] % STACK_ALIGNMENT;
    let visit = Visit { kind, location: Location { ip: context.ip, ..location(thread, None) }, ..Visit::default() };
    // A runtime wakes all its threads from a few places.
    let woken =
        if kind == Kind::AfterWake && !IS_GO.load(Relaxed) { thread.serial.recording.stalls.woken.get() } else { 0 };
    if let Some(stall) = Stall::at(thread, script::mix(context.ip ^ woken, depth), visit) {
        script::preempts(thread, context.ip, None);
        stall.let_others_run(thread, Entry::Preempt(position(thread), context.ip));
    }
}
