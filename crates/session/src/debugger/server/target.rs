//! Answers gdb's requests: the debugged process as a target of the `gdbstub` crate.

use super::memory::Memory;
use super::monitor::Order;
use super::pass::{Request, Stepper};
use super::registers::{self, Amd64, RegisterFile, Runtime};
use super::scratch::Scratch;
use super::thread_local::Query;
use super::timeline::{Arrival, Interrupt, Timeline};
use super::{ServerError, image};
use crate::launch::supervise::Outcome;
use gdbstub::common::{Pid, Signal, Tid};
use gdbstub::stub::MultiThreadStopReason as StopReason;
use gdbstub::target::ext::auxv::{Auxv, AuxvOps};
use gdbstub::target::ext::base::BaseOps;
use gdbstub::target::ext::base::multithread as threads;
use gdbstub::target::ext::base::reverse_exec::{
    ReplayLogPosition, ReverseCont, ReverseContOps, ReverseStep, ReverseStepOps,
};
use gdbstub::target::ext::breakpoints::BreakpointsOps;
use gdbstub::target::ext::exec_file::{ExecFile, ExecFileOps};
use gdbstub::target::ext::extended_mode as extended;
use gdbstub::target::ext::host_io::HostIoOps;
use gdbstub::target::ext::libraries::{LibrariesSvr4, LibrariesSvr4Ops};
use gdbstub::target::ext::monitor_cmd::MonitorCmdOps;
use gdbstub::target::ext::thread_extra_info::ThreadExtraInfoOps;
use gdbstub::target::{Target, TargetError, TargetResult};
use relive_findings::locate::FileUnwinder;
use relive_trace::control::debugger::{FIRST_FIXED_TID, Reason, Stop, ThreadView, command};
use std::collections::BTreeMap;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::{Acquire, Relaxed};

const EPERM: u8 = 1;
/// gdb's numbers for the Linux signals 1 to 31.
const SIGNALS: [u8; 31] = [
    1, 2, 3, 4, 5, 6, 10, 8, 9, 30, 11, 31, 13, 14, 15, 143, 20, 19, 17, 18, 21, 22, 16, 24, 25, 26, 27, 28, 23, 32, 12,
];

/// The debugged process, and what gdb has asked it to do next.
pub(super) struct Debuggee<'a> {
    pub(super) timeline: Timeline<'a>,
    unwinder: FileUnwinder,
    /// The file that gdb loads in place of the runtime.
    pub(super) stand_in: &'a Path,
    /// The contents of the files that gdb has open.
    pub(super) files: BTreeMap<u32, Vec<u8>>,
    memory: Option<Memory>,
    /// The thread of the last stop, or of the last read since then.
    focus: u32,
    /// To gdb there is no process, although one may wait at its start for the next `run`.
    is_killed: bool,
    stepping: Option<u32>,
    is_reverse: bool,
    pub(super) order: Option<Order>,
    pub(super) scratch: Scratch,
    /// The user's checkpoints, with their descriptions.
    pub(super) named: BTreeMap<String, (Stop, String)>,
    /// Lines for gdb's console, which go out with the next stop.
    pub(super) messages: Vec<String>,
}

/// gdb's id of the thread with this index.
fn tid_of(thread: u32) -> Tid {
    Tid::MIN.saturating_add((FIRST_FIXED_TID - 1) as usize + thread as usize)
}

pub(super) fn index_of(tid: Tid) -> u32 {
    (tid.get() as u32).wrapping_sub(FIRST_FIXED_TID)
}

/// A stop for which gdb names no cause.
fn quietly(thread: u32) -> StopReason<u64> {
    StopReason::SignalWithThread { tid: tid_of(thread), signal: Signal::SIGZERO }
}

fn signal_of(number: u32) -> Signal {
    number.checked_sub(1).and_then(|index| SIGNALS.get(index as usize)).map_or(Signal::UNKNOWN, |&it| Signal(it))
}

/// Copies the part of `all` that a `qXfer` packet asks for.
pub(super) fn transfer(all: &[u8], offset: u64, length: usize, into: &mut [u8]) -> usize {
    let rest = all.get(offset as usize..).unwrap_or_default();
    let count = rest.len().min(length).min(into.len());
    into[..count].copy_from_slice(&rest[..count]);
    count
}

impl<'a> Debuggee<'a> {
    pub(super) fn new(timeline: Timeline<'a>, unwinder: FileUnwinder, stand_in: &'a Path) -> Result<Self, ServerError> {
        let mut debuggee = Self {
            timeline,
            unwinder,
            stand_in,
            files: BTreeMap::new(),
            memory: None,
            focus: 0,
            is_killed: false,
            stepping: None,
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
    pub(super) fn refresh(&mut self) -> Result<(), ServerError> {
        // The main thread may have exited, and its files in `/proc` are empty then.
        let slot = self.timeline.pass.as_ref().zip(self.threads().next());
        let tid = slot.map(|(pass, thread)| pass.shared.turns()[thread as usize].tid.load(Relaxed));
        self.memory = tid.map(Memory::open).transpose().map_err(ServerError::Memory)?;
        Ok(())
    }

    /// The indices of the live threads.
    pub(super) fn threads(&self) -> impl Iterator<Item = u32> {
        let pass = self.timeline.pass.as_ref().filter(|_| !self.is_killed && self.timeline.now.stop().is_some());
        let turns = pass.map_or(&[][..], |pass| pass.shared.turns());
        (0..).zip(turns).filter(|(_, slot)| slot.view.load(Acquire) != 0).map(|(index, _)| index)
    }

    pub(super) fn view(&self, thread: u32) -> Option<ThreadView> {
        let slot = self.timeline.pass.as_ref()?.shared.turns().get(thread as usize)?;
        registers::view_at(self.memory.as_ref()?, slot.view.load(Acquire))
    }

    /// The memory, the auxiliary vector and the runtime's code.
    pub(super) fn image(&self) -> Option<(&Memory, image::Auxv, Range<u64>)> {
        let (memory, link) = (self.memory.as_ref()?, self.timeline.pass.as_ref()?.link());
        let [start, end] = link.runtime.each_ref().map(|word| word.load(Relaxed));
        Some((memory, image::auxv(memory, link.auxv.load(Relaxed)), start..end))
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

    /// Runs the process as gdb has asked, and returns the reply.
    pub(super) fn execute(&mut self, interrupt: Interrupt<'_>) -> Result<StopReason<u64>, ServerError> {
        let stepping = self.stepping.take();
        let (is_reverse, order) = (std::mem::take(&mut self.is_reverse), self.order.take());
        if let Some(thread) = self.scratch.diverted().filter(|_| !is_reverse && order.is_none()) {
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
        let stepper = stepping.map(|thread| {
            let frames = self.view(thread).and_then(|view| self.memory.as_ref()?.words(view.frames));
            Stepper { thread, from_clock: 0, frames: frames.map_or(0, |[frames]| frames) }
        });
        let arrival = match order {
            Some(Order::Stay) => self.timeline.now,
            Some(Order::Visit(place)) => self.timeline.visit(place, interrupt)?,
            Some(Order::CatchUp) => self.catch_up(interrupt)?,
            None if is_reverse => self.timeline.backward(stepper, interrupt)?,
            None => self.timeline.forward(stepper, interrupt)?,
        };
        self.refresh()?;
        self.focus = arrival.stop().map_or(0, |stop| stop.thread);
        let is_here = |at| !is_reverse && order.is_none() && arrival.stop().is_some_and(|stop| stop.at == at);
        if let Some((_, message)) = self.timeline.halts.iter().find(|(at, _)| is_here(*at)).cloned() {
            self.say(&message);
            return Ok(quietly(self.focus));
        }
        let at_edge = |stop: Stop, pos| {
            let thread = self.threads().find(|&it| it == stop.thread).or_else(|| self.threads().next());
            StopReason::ReplayLog { tid: thread.map(tid_of), pos }
        };
        Ok(match arrival {
            Arrival::At(stop) | Arrival::Start(stop) if order.is_some() => quietly(stop.thread),
            Arrival::At(stop) => self.reply(stop),
            Arrival::Start(stop) => at_edge(stop, ReplayLogPosition::Begin),
            Arrival::End(stop) => at_edge(stop, ReplayLogPosition::End),
            Arrival::Gone(Outcome::Exited(code)) => StopReason::Exited(code as u8),
            Arrival::Gone(Outcome::Killed(signal)) => StopReason::Terminated(signal_of(signal.unsigned_abs())),
        })
    }

    /// Lets the other threads run as far as they can without the one that has halted.
    fn catch_up(&mut self, interrupt: Interrupt<'_>) -> Result<Arrival, ServerError> {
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
        registers::read(memory, &view, &Runtime { code, unwinder: &self.unwinder })
    }

    /// The registers of `thread`, with gdb's changes.
    pub(super) fn registers_of(&self, thread: u32) -> Option<RegisterFile> {
        self.scratch.registers(thread).cloned().or_else(|| self.registers_in_process(thread))
    }

    fn reply(&self, stop: Stop) -> StopReason<u64> {
        let tid = tid_of(stop.thread);
        let with = |signal| StopReason::SignalWithThread { tid, signal };
        match stop.reason {
            Reason::Breakpoint => StopReason::SwBreak(tid),
            Reason::Watch(index) if let Some(&watch) = self.timeline.traps.watches.get(index as usize) => {
                StopReason::Watch { tid, kind: super::traps::kind_of(watch), addr: watch.address }
            }
            Reason::Library => StopReason::Library(tid),
            Reason::Interrupt => with(Signal::SIGINT),
            Reason::Signal(number) => with(signal_of(number)),
            Reason::Limit | Reason::Step | Reason::Watch(_) | Reason::Blocked | Reason::Exit => with(Signal::SIGTRAP),
        }
    }
}

impl Target for Debuggee<'_> {
    type Arch = Amd64;
    type Error = ServerError;

    fn base_ops(&mut self) -> BaseOps<'_, Amd64, ServerError> {
        BaseOps::MultiThread(self)
    }

    fn support_breakpoints(&mut self) -> Option<BreakpointsOps<'_, Self>> {
        Some(self)
    }

    fn support_extended_mode(&mut self) -> Option<extended::ExtendedModeOps<'_, Self>> {
        Some(self)
    }

    fn support_monitor_cmd(&mut self) -> Option<MonitorCmdOps<'_, Self>> {
        Some(self)
    }

    fn support_host_io(&mut self) -> Option<HostIoOps<'_, Self>> {
        Some(self)
    }

    fn support_auxv(&mut self) -> Option<AuxvOps<'_, Self>> {
        Some(self)
    }

    fn support_exec_file(&mut self) -> Option<ExecFileOps<'_, Self>> {
        Some(self)
    }

    fn support_libraries_svr4(&mut self) -> Option<LibrariesSvr4Ops<'_, Self>> {
        Some(self)
    }
}

impl threads::MultiThreadBase for Debuggee<'_> {
    fn read_registers(&mut self, into: &mut RegisterFile, tid: Tid) -> TargetResult<(), Self> {
        self.focus = index_of(tid);
        *into = self.registers_of(index_of(tid)).ok_or(TargetError::NonFatal)?;
        Ok(())
    }

    fn write_registers(&mut self, new: &RegisterFile, tid: Tid) -> TargetResult<(), Self> {
        let may_change = self.begin_change().map_err(TargetError::Fatal)?;
        may_change.then(|| self.set_registers(index_of(tid), new.clone())).flatten().ok_or(TargetError::Errno(EPERM))
    }

    fn read_addrs(&mut self, address: u64, into: &mut [u8], tid: Tid) -> TargetResult<usize, Self> {
        self.focus = index_of(tid);
        let count = self.memory.as_ref().map(|memory| memory.read(address, into));
        self.scratch.patch(address, into);
        count.filter(|&count| count > 0).ok_or(TargetError::NonFatal)
    }

    fn write_addrs(&mut self, address: u64, bytes: &[u8], _: Tid) -> TargetResult<(), Self> {
        let may_change = self.begin_change().map_err(TargetError::Fatal)?;
        let memory = self.memory.as_ref().filter(|_| may_change).ok_or(TargetError::Errno(EPERM))?;
        Ok(memory.write(address, bytes)?)
    }

    fn list_active_threads(&mut self, visit: &mut dyn FnMut(Tid)) -> Result<(), ServerError> {
        self.threads().map(tid_of).for_each(visit);
        Ok(())
    }

    fn support_thread_extra_info(&mut self) -> Option<ThreadExtraInfoOps<'_, Self>> {
        Some(self)
    }

    fn support_resume(&mut self) -> Option<threads::MultiThreadResumeOps<'_, Self>> {
        Some(self)
    }
}

/// The recording decides which thread runs and which signals it gets, whatever gdb asks for.
impl threads::MultiThreadResume for Debuggee<'_> {
    fn resume(&mut self) -> Result<(), ServerError> {
        Ok(())
    }

    fn clear_resume_actions(&mut self) -> Result<(), ServerError> {
        self.stepping = None;
        Ok(())
    }

    fn set_resume_action_continue(&mut self, _: Tid, _: Option<Signal>) -> Result<(), ServerError> {
        Ok(())
    }

    fn support_single_step(&mut self) -> Option<threads::MultiThreadSingleStepOps<'_, Self>> {
        Some(self)
    }

    fn support_scheduler_locking(&mut self) -> Option<threads::MultiThreadSchedulerLockingOps<'_, Self>> {
        Some(self)
    }

    fn support_reverse_step(&mut self) -> Option<ReverseStepOps<'_, Tid, Self>> {
        Some(self)
    }

    fn support_reverse_cont(&mut self) -> Option<ReverseContOps<'_, Tid, Self>> {
        Some(self)
    }
}

impl threads::MultiThreadSingleStep for Debuggee<'_> {
    fn set_resume_action_step(&mut self, tid: Tid, _: Option<Signal>) -> Result<(), ServerError> {
        self.stepping = Some(index_of(tid));
        Ok(())
    }
}

/// gdb asks for this at each step over a breakpoint. The other threads still run where the recording says so.
impl threads::MultiThreadSchedulerLocking for Debuggee<'_> {
    fn set_resume_action_scheduler_lock(&mut self) -> Result<(), ServerError> {
        Ok(())
    }
}

impl ReverseStep<Tid> for Debuggee<'_> {
    fn reverse_step(&mut self, tid: Tid) -> Result<(), ServerError> {
        // gdb mostly asks for "any thread" and means the selected one, which `gdbstub` turns into the first.
        let is_any = self.threads().next() == Some(index_of(tid));
        (self.stepping, self.is_reverse) = (Some(if is_any { self.focus } else { index_of(tid) }), true);
        Ok(())
    }
}

impl ReverseCont<Tid> for Debuggee<'_> {
    fn reverse_cont(&mut self) -> Result<(), ServerError> {
        (self.stepping, self.is_reverse) = (None, true);
        Ok(())
    }
}

impl extended::ExtendedMode for Debuggee<'_> {
    fn run(&mut self, _: Option<&[u8]>, _: extended::Args<'_, '_>) -> TargetResult<Pid, Self> {
        self.restart().map_err(TargetError::Fatal)?;
        Ok(Pid::MIN)
    }

    fn attach(&mut self, _: Pid) -> TargetResult<(), Self> {
        Err(TargetError::Errno(EPERM))
    }

    fn query_if_attached(&mut self, _: Pid) -> TargetResult<extended::AttachKind, Self> {
        Ok(extended::AttachKind::Run)
    }

    fn kill(&mut self, _: Option<Pid>) -> TargetResult<extended::ShouldTerminate, Self> {
        self.await_run();
        Ok(extended::ShouldTerminate::No)
    }

    fn restart(&mut self) -> Result<(), ServerError> {
        self.timeline.run_again()?;
        (self.is_killed, self.scratch, self.order) = (false, Scratch::default(), None);
        self.timeline.traps = super::pass::Traps::default();
        self.refresh()
    }

    fn support_current_active_pid(&mut self) -> Option<extended::CurrentActivePidOps<'_, Self>> {
        Some(self)
    }
}

impl extended::CurrentActivePid for Debuggee<'_> {
    fn current_active_pid(&mut self) -> Result<Pid, ServerError> {
        Ok(Pid::MIN)
    }
}

impl Auxv for Debuggee<'_> {
    fn get_auxv(&self, offset: u64, length: usize, into: &mut [u8]) -> TargetResult<usize, Self> {
        let (_, auxv, _) = self.image().ok_or(TargetError::NonFatal)?;
        let bytes: Vec<u8> = auxv.into_iter().flatten().flat_map(u64::to_le_bytes).collect();
        Ok(transfer(&bytes, offset, length, into))
    }
}

impl ExecFile for Debuggee<'_> {
    fn get_exec_file(&self, _: Option<Pid>, offset: u64, length: usize, into: &mut [u8]) -> TargetResult<usize, Self> {
        let path = self.executable().ok_or(TargetError::NonFatal)?;
        Ok(transfer(path.as_os_str().as_bytes(), offset, length, into))
    }
}

impl LibrariesSvr4 for Debuggee<'_> {
    fn get_libraries_svr4(&self, offset: u64, length: usize, into: &mut [u8]) -> TargetResult<usize, Self> {
        let (memory, auxv, runtime) = self.image().ok_or(TargetError::NonFatal)?;
        Ok(transfer(image::library_list(memory, &auxv, &runtime, self.stand_in).as_bytes(), offset, length, into))
    }
}
