//! The debugged process as gdb sees it, and the movements that gdb asks for.

mod as_rank;
mod requests;
mod step_over;

use super::forks::Forks;
use super::loops::Steps;
use super::monitor::Order;
use super::packets::Client;
use super::registers::{self, RegisterFile, Runtime};
use super::scratch::Scratch;
use super::signals::signal_of;
use super::thread_local::Query;
use super::traps::Inserted;
use super::{DebugError, image};
pub(super) use as_rank::Motion;
use gdbstub::common::{Signal, Tid};
use gdbstub::stub::MultiThreadStopReason as StopReason;
use gdbstub::target::ext::base::reverse_exec::ReplayLogPosition;
use gdbstub::target::ext::catch_syscalls::CatchSyscallPosition;
use relive_checkpoints::memory::Memory;
use relive_checkpoints::note::Note;
use relive_checkpoints::pass::{Request, Stepper};
use relive_checkpoints::timeline::{ANY_DEPTH, Arrival, Interrupt, Place, Timeline};
use relive_checkpoints::{EngineError, auxv, position};
use relive_debuginfo::locate::FileUnwinder;
use relive_processes::launch::supervise::Outcome;
use relive_session::replay::divergence::symbolize::Symbolizer;
use relive_trace::control::debugger::{FIRST_FIXED_TID, Moment, Reason, Stop, ThreadView, command};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::{Acquire, Relaxed};

/// The debugged process, and what gdb has asked it to do next.
pub(super) struct Debuggee<'a> {
    pub(super) timeline: Timeline<'a>,
    unwinder: FileUnwinder,
    /// The file that gdb loads in place of the runtime.
    pub(super) stand_in: &'a Path,
    /// The contents of the files that gdb has open.
    pub(super) files: BTreeMap<u32, Vec<u8>>,
    pub(super) memory: Option<Memory>,
    pub(super) breakpoints: Inserted,
    pub(super) client: Client,
    pub(super) forks: Forks,
    /// The thread of the last stop, or of the last read since then.
    pub(super) focus: u32,
    /// To gdb there is no process, although one may wait at its start for the next `run`.
    pub(super) is_killed: bool,
    /// Its rank, if gdb debugs a whole job.
    pub(super) rank: Option<u32>,
    stepping: Option<u32>,
    /// gdb wants no other thread to run during its step forwards.
    is_scheduler_locked: bool,
    deferred: Option<step_over::Deferred>,
    step_range: [u64; 2],
    pub(super) steps: Steps,
    symbolizer: Symbolizer,
    is_reverse: bool,
    pub(super) order: Option<Order>,
    pub(super) scratch: Scratch,
    /// The user's checkpoints, with their descriptions.
    pub(super) named: BTreeMap<String, (Stop, String)>,
    /// Lines for gdb's console, which go out with the next stop.
    pub(super) messages: Vec<String>,
}

/// gdb's id of the thread with this index.
pub(super) fn tid_of(thread: u32) -> Tid {
    Tid::MIN.saturating_add((FIRST_FIXED_TID - 1) as usize + thread as usize)
}

pub(super) fn index_of(tid: Tid) -> u32 {
    (tid.get() as u32).wrapping_sub(FIRST_FIXED_TID)
}

/// gdb's id of the child with this recorded id. The debugged process has 1.
fn child_tid(pid: u32) -> Tid {
    Tid::MIN.saturating_add(pid.max(2) as usize - 1)
}

/// A stop for which gdb names no cause.
fn quietly(thread: u32) -> StopReason<u64> {
    StopReason::SignalWithThread { tid: tid_of(thread), signal: Signal::SIGZERO }
}

/// Copies the part of `all` that a `qXfer` packet asks for.
pub(super) fn transfer(all: &[u8], offset: u64, length: usize, into: &mut [u8]) -> usize {
    let rest = all.get(offset as usize..).unwrap_or_default();
    let count = rest.len().min(length).min(into.len());
    into[..count].copy_from_slice(&rest[..count]);
    count
}

impl<'a> Debuggee<'a> {
    pub(super) fn new(timeline: Timeline<'a>, unwinder: FileUnwinder, stand_in: &'a Path) -> Result<Self, DebugError> {
        let mut debuggee = Self {
            timeline,
            unwinder,
            stand_in,
            files: BTreeMap::new(),
            memory: None,
            breakpoints: Inserted::default(),
            client: Client::default(),
            forks: Forks::default(),
            step_range: [0; 2],
            focus: 0,
            steps: Steps::default(),
            symbolizer: Symbolizer::default(),
            is_killed: false,
            rank: None,
            stepping: None,
            is_scheduler_locked: false,
            deferred: None,
            is_reverse: false,
            order: None,
            scratch: Scratch::default(),
            named: BTreeMap::new(),
            messages: Vec::new(),
        };
        debuggee.refresh()?;
        Ok(debuggee)
    }

    /// Shows gdb no process until its next `run`.
    pub(super) fn await_run(&mut self) {
        if !matches!(self.timeline.now, Arrival::Start(_)) {
            self.timeline.kill();
        }
        (self.is_killed, self.memory, self.scratch, self.order) = (true, None, Scratch::default(), None);
    }

    /// Opens the memory again after the process has run.
    pub(super) fn refresh(&mut self) -> Result<(), DebugError> {
        let live = self.timeline.control_block().zip(self.live_tid());
        self.memory = live.map(|(shared, tid)| Memory::open(shared, tid)).transpose().map_err(EngineError::Memory)?;
        Ok(())
    }

    /// The indices of the live threads.
    pub(super) fn threads(&self) -> impl Iterator<Item = u32> {
        let turns = match self.timeline.control_block() {
            Some(shared) if !self.is_killed && self.timeline.now.stop().is_some() => shared.turns(),
            _ => &[],
        };
        (0..).zip(turns).filter(|(_, slot)| slot.view.load(Acquire) != 0).map(|(index, _)| index)
    }

    pub(super) fn view(&self, thread: u32) -> Option<ThreadView> {
        let slot = self.timeline.control_block()?.turns().get(thread as usize)?;
        self.memory.as_ref()?.view_at(slot.view.load(Acquire))
    }

    /// The memory, the auxiliary vector and the runtime's code.
    pub(super) fn image(&self) -> Option<(&Memory, auxv::Auxv, Range<u64>)> {
        let (memory, link) = (self.memory.as_ref()?, self.timeline.link()?);
        let [start, end] = link.runtime.each_ref().map(|word| word.load(Relaxed));
        Some((memory, auxv::read(memory, link.auxv.load(Relaxed)), start..end))
    }

    /// The file of the program.
    pub(super) fn executable(&self) -> Option<PathBuf> {
        let (memory, auxv, _) = self.image()?;
        image::executable(memory, &auxv).map(Path::to_owned)
    }

    /// The address of a thread-local variable.
    pub(super) fn thread_local(&self, query: &Query) -> Option<u64> {
        query.address(self.memory.as_ref()?, self.view(query.tid.checked_sub(FIRST_FIXED_TID)?)?.fs_base)
    }

    /// Runs the process as gdb has asked, with the traps that are armed. Returns why it has stopped.
    fn move_process(&mut self, interrupt: Interrupt<'_>) -> Result<StopReason<u64>, DebugError> {
        let asked = std::mem::take(&mut self.step_range);
        self.timeline.traps.step_range = self.loop_within_line(asked).unwrap_or(asked);
        let stepping = self.stepping.take();
        let (is_reverse, order) = (std::mem::take(&mut self.is_reverse), self.order.take());
        if let Some(thread) = self.scratch.diverted()
            && !is_reverse
            && order.is_none()
        {
            let stop = self.run_diverted(thread, stepping.is_some(), interrupt)?;
            self.refresh()?;
            return Ok(stop.map_or(quietly(thread), |stop| self.reply(stop)));
        }
        if order != Some(Order::Stay) {
            self.discard_changes();
        }
        if self.timeline.is_dirty && order.is_none() {
            self.timeline.undo_changes()?;
            self.refresh()?;
        }
        let stepper = stepping.map(|thread| self.stepper(thread, is_reverse));
        self.catch_events(stepping.is_some(), is_reverse);
        let may_skip_libraries = order.is_some_and(|order| order != Order::Stay) && !self.client.is_lldb;
        let libraries = may_skip_libraries.then(|| self.libraries());
        let arrival = match order {
            Some(Order::Stay) => self.timeline.now,
            Some(Order::Visit(place)) => self.timeline.visit(place, interrupt)?,
            Some(Order::CatchUp) => self.catch_up(interrupt)?,
            None if is_reverse => self.timeline.backward(stepper, interrupt)?,
            None => self.timeline.forward(stepper, interrupt)?,
        };
        if order.is_none() && !is_reverse && self.is_at_mpi_step(self.timeline.mpi_goal) {
            // Another rank goes on, and gdb hears nothing of this.
            return Ok(StopReason::DoneStep);
        }
        self.refresh()?;
        self.focus = arrival.stop().map_or(0, |stop| stop.thread);
        let is_here = |at| !is_reverse && order.is_none() && arrival.stop().is_some_and(|stop| stop.at == at);
        if let Some((_, message)) = self.timeline.halts.iter().find(|(at, _)| is_here(*at)).cloned() {
            if self.timeline.replayer.recording().is_serial() {
                self.say(&message);
            } else {
                (self.timeline.notify)(Note::AtRace(message));
            }
            return Ok(quietly(self.focus));
        }
        if let Arrival::At(Stop { reason: Reason::Watch(_), access: None, .. }) = arrival
            && self.timeline.replayer.selection().has_sharers()
        {
            self.say("a system call or another process has made this change");
        }
        if let Some(Order::Visit(Place::Moment(at))) = order {
            self.report_miss(at, arrival);
        }
        if arrival.stop().is_some() && libraries.is_some_and(|known| known != self.libraries()) {
            // gdb reads the list again and continues, which then shows it this stop.
            self.order = Some(Order::Stay);
            return Ok(StopReason::Library(tid_of(self.focus)));
        }
        if matches!(arrival, Arrival::Start(_)) && self.timeline.lacks_start() {
            self.say("this is the first snapshot; the trace does not have what happened before it");
        }
        Ok(self.reply_at(arrival, order.is_some()))
    }

    fn stepper(&self, thread: u32, is_reverse: bool) -> Stepper {
        let frames = self.view(thread).and_then(|view| self.memory.as_ref()?.words(view.frames));
        // As in plain gdb, a step from the stop for a signal enters its handler.
        let is_at_signal = |stop: Stop| stop.thread == thread && matches!(stop.reason, Reason::Handler(_));
        let enters_handler = !is_reverse && self.timeline.now.stop().is_some_and(is_at_signal);
        let frames = if enters_handler { ANY_DEPTH } else { frames.map_or(0, |[frames]| frames) };
        Stepper { thread, from_clock: 0, frames }
    }

    /// Says so if `goto` has not arrived at the position `wanted`.
    fn report_miss(&mut self, wanted: Moment, arrival: Arrival) {
        let Some(stop) = arrival.stop() else { return };
        // These two forms of a position name only a clock value.
        let names_tick = wanted.ip == 0 || wanted == Moment::after(wanted.clock);
        let has_arrived = stop.at == wanted || names_tick && stop.at.clock == wanted.clock;
        if !has_arrived && stop.reason != Reason::Interrupt {
            let side = if stop.at < wanted { "ends before" } else { "is at the first instruction after" };
            self.say(&format!("the replay does not reach {}; it {side} that position", position::format(wanted)));
        }
    }

    fn reply_at(&self, arrival: Arrival, is_ordered: bool) -> StopReason<u64> {
        let at_edge = |stop: Stop, pos| {
            let thread = self.threads().find(|&it| it == stop.thread).or_else(|| self.threads().next());
            StopReason::ReplayLog { tid: thread.map(tid_of), pos }
        };
        match arrival {
            Arrival::At(stop) | Arrival::Start(stop) if is_ordered => quietly(stop.thread),
            Arrival::At(stop) => self.reply(stop),
            Arrival::Start(stop) => at_edge(stop, ReplayLogPosition::Begin),
            Arrival::End(stop) => at_edge(stop, ReplayLogPosition::End),
            Arrival::Gone(Outcome::Exited(code)) => StopReason::Exited(code as u8),
            Arrival::Gone(Outcome::Killed(signal)) => StopReason::Terminated(signal_of(signal.unsigned_abs())),
        }
    }

    /// Chooses the signals and forks at which the coming movement halts.
    fn catch_events(&mut self, is_step: bool, is_reverse: bool) {
        // `--at-race` leads to the accesses, however many signals the program handles on the way.
        let is_before_race = !is_reverse && self.timeline.next_halt().is_some();
        self.timeline.traps.signals = if is_before_race { 0 } else { self.client.passed.caught(is_step) };
        self.timeline.traps.forks = self.forks.are_wanted(is_reverse);
    }

    /// The addresses of the loop that the coming step may pass over. `asked` is gdb's own range.
    fn loop_within_line(&mut self, asked: [u64; 2]) -> Option<[u64; 2]> {
        let is_of_line = if self.is_reverse { self.steps.are_of_lines } else { asked != [0; 2] };
        let (Some(thread), true) = (self.stepping, is_of_line) else {
            self.steps.clear();
            return None;
        };
        let place = self.registers_of(thread)?.place();
        let [start, end] = asked;
        let passed = if self.is_reverse { place.pc..place.pc.saturating_add(1) } else { start..end };
        let round = self.steps.closes_loop(place, passed)?;
        self.symbolizer.move_to(self.live_tid()?);
        self.symbolizer.is_one_line(round.clone()).then_some([round.start, round.end])
    }

    /// The kernel's id of a thread. The main thread may have exited, and its files in `/proc` are empty then.
    pub(super) fn live_tid(&self) -> Option<u32> {
        Some(self.timeline.control_block()?.turns()[self.threads().next()? as usize].tid.load(Relaxed))
    }

    pub(super) fn libraries(&self) -> Option<String> {
        let (memory, auxv, runtime) = self.image()?;
        Some(image::library_list(memory, &auxv, &runtime, self.stand_in))
    }

    fn syscall(&self) -> [u64; 9] {
        self.timeline.link().map_or([0; 9], |link| link.syscall.each_ref().map(|word| word.load(Relaxed)))
    }

    /// The words that the halted thread would have pushed on its way to a moved breakpoint.
    fn pushed(&self) -> Option<Vec<(u64, u64)>> {
        let stop = self.timeline.now.stop().filter(|stop| stop.at.called().is_some())?;
        registers::go_to_breakpoint(
            &mut self.memory.as_ref()?.words(self.view(stop.thread)?.context)?,
            &self.breakpoints.shown,
        )
    }

    /// Lets the other threads run as far as they can without the one that has halted.
    fn catch_up(&mut self, interrupt: Interrupt<'_>) -> Result<Arrival, DebugError> {
        self.timeline.undo_changes()?;
        if self.timeline.run_dirty(&Request { command: command::CATCH_UP, ..Request::FREE }, interrupt)?.is_none() {
            self.say("the other threads would end the replay, so they stay where they are");
            self.timeline.undo_changes()?;
        }
        Ok(self.timeline.now)
    }

    pub(super) fn say(&mut self, line: &str) {
        self.messages.push(format!("relive: {line}\n"));
    }

    /// The registers that the process has for `thread`.
    pub(super) fn registers_in_process(&self, thread: u32) -> Option<RegisterFile> {
        let ((memory, _, code), view) = self.image().zip(self.view(thread))?;
        registers::read(memory, &view, &Runtime { shown: &self.breakpoints.shown, code, unwinder: &self.unwinder })
    }

    /// The registers of `thread`, with gdb's changes.
    pub(super) fn registers_of(&self, thread: u32) -> Option<RegisterFile> {
        let changed = self.scratch.registers(thread).or_else(|| self.deferred.as_ref()?.registers(thread));
        changed.cloned().or_else(|| self.registers_in_process(thread))
    }

    fn reply(&self, stop: Stop) -> StopReason<u64> {
        let tid = tid_of(stop.thread);
        let with = |signal| StopReason::SignalWithThread { tid, signal };
        match stop.reason {
            Reason::Breakpoint => StopReason::SwBreak(tid),
            Reason::Watch(index) if let Some(&watch) = self.timeline.traps.watches.get(index as usize) => {
                StopReason::Watch { tid, kind: super::traps::kind_of(watch), addr: watch.address }
            }
            Reason::Syscall => {
                let [number, .., has_returned, _] = self.syscall();
                let position =
                    if has_returned == 0 { CatchSyscallPosition::Entry } else { CatchSyscallPosition::Return };
                StopReason::CatchSyscall { tid: Some(tid), number, position }
            }
            Reason::Library => StopReason::Library(tid),
            Reason::Interrupt => with(Signal::SIGINT),
            Reason::Signal(number) | Reason::Handler(number) => with(signal_of(number)),
            Reason::Fork(child) => StopReason::Fork { cur_tid: tid, new_tid: child_tid(child) },
            Reason::Vfork(child) => StopReason::VFork { cur_tid: tid, new_tid: child_tid(child) },
            Reason::Limit | Reason::Step | Reason::MpiStep | Reason::Watch(_) | Reason::Blocked | Reason::Exit => {
                with(Signal::SIGTRAP)
            }
        }
    }
}
