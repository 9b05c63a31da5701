//! Answers gdb's requests: the debugged process as a target of the `gdbstub` crate.

use super::super::registers::Amd64;
use super::{DebugError, Debuggee, RegisterFile, Scratch, index_of, tid_of, transfer};
use gdbstub::common::{Pid, Signal, Tid};
use gdbstub::target::ext::auxv::{Auxv, AuxvOps};
use gdbstub::target::ext::base::BaseOps;
use gdbstub::target::ext::base::multithread as threads;
use gdbstub::target::ext::base::reverse_exec::{ReverseCont, ReverseContOps, ReverseStep, ReverseStepOps};
use gdbstub::target::ext::breakpoints::BreakpointsOps;
use gdbstub::target::ext::catch_syscalls::CatchSyscallsOps;
use gdbstub::target::ext::exec_file::{ExecFile, ExecFileOps};
use gdbstub::target::ext::extended_mode as extended;
use gdbstub::target::ext::host_io::HostIoOps;
use gdbstub::target::ext::libraries::{LibrariesSvr4, LibrariesSvr4Ops};
use gdbstub::target::ext::monitor_cmd::MonitorCmdOps;
use gdbstub::target::ext::thread_extra_info::ThreadExtraInfoOps;
use gdbstub::target::{Target, TargetError, TargetResult};
use relive_checkpoints::pass::Traps;
use relive_trace::control::debugger::Reason;
use std::os::unix::ffi::OsStrExt;

const EPERM: u8 = 1;

impl Target for Debuggee<'_> {
    type Arch = Amd64;
    type Error = DebugError;

    fn base_ops(&mut self) -> BaseOps<'_, Amd64, DebugError> {
        BaseOps::MultiThread(self)
    }

    // `forks` writes these replies, because `gdbstub` gives a child the id of its parent's process.
    fn use_fork_stop_reason(&self) -> bool {
        false
    }

    fn use_vfork_stop_reason(&self) -> bool {
        false
    }

    fn use_vforkdone_stop_reason(&self) -> bool {
        false
    }

    fn support_breakpoints(&mut self) -> Option<BreakpointsOps<'_, Self>> {
        Some(self)
    }

    fn support_catch_syscalls(&mut self) -> Option<CatchSyscallsOps<'_, Self>> {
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
        let mut registers = self.registers_of(index_of(tid)).ok_or(TargetError::NonFatal)?;
        if self.timeline.now.stop().is_some_and(|stop| stop.reason == Reason::Syscall && stop.thread == index_of(tid)) {
            registers.set_syscall(self.syscall());
        }
        *into = if self.client.has_description { registers } else { registers.without_avx() };
        Ok(())
    }

    fn write_registers(&mut self, new: &RegisterFile, tid: Tid) -> TargetResult<(), Self> {
        let may_change = self.begin_change().map_err(TargetError::Fatal)?;
        may_change.then(|| self.set_registers(index_of(tid), new.clone())).flatten().ok_or(TargetError::Errno(EPERM))
    }

    fn read_addrs(&mut self, address: u64, into: &mut [u8], tid: Tid) -> TargetResult<usize, Self> {
        self.focus = index_of(tid);
        let count = self.memory.as_ref().map(|memory| memory.read(address, into));
        self.scratch.patch(&self.pushed().unwrap_or_default(), address, into);
        count.filter(|&count| count > 0).ok_or(TargetError::NonFatal)
    }

    fn write_addrs(&mut self, address: u64, bytes: &[u8], _: Tid) -> TargetResult<(), Self> {
        let may_change = self.begin_change().map_err(TargetError::Fatal)?;
        match &self.memory {
            Some(memory) if may_change => Ok(memory.write(address, bytes)?),
            _ => Err(TargetError::Errno(EPERM)),
        }
    }

    fn list_active_threads(&mut self, visit: &mut dyn FnMut(Tid)) -> Result<(), DebugError> {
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
    fn resume(&mut self) -> Result<(), DebugError> {
        Ok(())
    }

    fn clear_resume_actions(&mut self) -> Result<(), DebugError> {
        self.stepping = None;
        self.is_scheduler_locked = false;
        Ok(())
    }

    fn set_resume_action_continue(&mut self, _: Tid, _: Option<Signal>) -> Result<(), DebugError> {
        Ok(())
    }

    fn support_single_step(&mut self) -> Option<threads::MultiThreadSingleStepOps<'_, Self>> {
        Some(self)
    }

    fn support_range_step(&mut self) -> Option<threads::MultiThreadRangeSteppingOps<'_, Self>> {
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
    fn set_resume_action_step(&mut self, tid: Tid, _: Option<Signal>) -> Result<(), DebugError> {
        self.stepping = Some(index_of(tid));
        Ok(())
    }
}

impl threads::MultiThreadRangeStepping for Debuggee<'_> {
    fn set_resume_action_range_step(&mut self, tid: Tid, start: u64, end: u64) -> Result<(), DebugError> {
        self.stepping = Some(index_of(tid));
        self.step_range = [start, end];
        Ok(())
    }
}

/// gdb asks for this at each step over a breakpoint. The other threads still run where the recording says so.
impl threads::MultiThreadSchedulerLocking for Debuggee<'_> {
    fn set_resume_action_scheduler_lock(&mut self) -> Result<(), DebugError> {
        self.is_scheduler_locked = true;
        Ok(())
    }
}

impl ReverseStep<Tid> for Debuggee<'_> {
    fn reverse_step(&mut self, tid: Tid) -> Result<(), DebugError> {
        // gdb mostly asks for "any thread" and means the selected one, which `gdbstub` turns into the first.
        let is_any = self.threads().next() == Some(index_of(tid));
        (self.stepping, self.is_reverse) = (Some(if is_any { self.focus } else { index_of(tid) }), true);
        Ok(())
    }
}

impl ReverseCont<Tid> for Debuggee<'_> {
    fn reverse_cont(&mut self) -> Result<(), DebugError> {
        (self.stepping, self.is_reverse) = (None, true);
        Ok(())
    }
}

impl extended::ExtendedMode for Debuggee<'_> {
    fn run(&mut self, _: Option<&[u8]>, _: extended::Args<'_, '_>) -> TargetResult<Pid, Self> {
        self.restart().map_err(TargetError::Fatal)?;
        Ok(self.pid())
    }

    fn attach(&mut self, _: Pid) -> TargetResult<(), Self> {
        // The job has started the rank already.
        self.rank.map(drop).ok_or(TargetError::Errno(EPERM))
    }

    fn query_if_attached(&mut self, _: Pid) -> TargetResult<extended::AttachKind, Self> {
        Ok(extended::AttachKind::Run)
    }

    fn kill(&mut self, _: Option<Pid>) -> TargetResult<extended::ShouldTerminate, Self> {
        self.await_run();
        Ok(extended::ShouldTerminate::No)
    }

    fn restart(&mut self) -> Result<(), DebugError> {
        self.timeline.run_again()?;
        (self.is_killed, self.scratch, self.order) = (false, Scratch::default(), None);
        self.timeline.traps = Traps::NONE;
        self.breakpoints.set.clear();
        self.deferred = None;
        self.forks.forget();
        self.refresh()
    }

    fn support_current_active_pid(&mut self) -> Option<extended::CurrentActivePidOps<'_, Self>> {
        Some(self)
    }
}

impl extended::CurrentActivePid for Debuggee<'_> {
    fn current_active_pid(&mut self) -> Result<Pid, DebugError> {
        Ok(self.pid())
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
        Ok(transfer(self.libraries().ok_or(TargetError::NonFatal)?.as_bytes(), offset, length, into))
    }
}
