//! Keeps the other threads' stops while gdb steps one thread over a breakpoint.
//!
//! gdb removes the breakpoint for that step, and asks that no other thread runs. But the recording may switch threads there.
//! So the breakpoint stays armed. If another thread then stops, gdb hears that its step is done, because it would abort on
//! any other reply. It inserts the breakpoint again, resumes all threads, and gets the real stop.

use super::{DebugError, Debuggee, Interrupt, RegisterFile, Signal, StopReason, index_of, tid_of};
use gdbstub::arch::Registers;

/// A stop that gdb has not heard of yet.
pub(super) struct Deferred {
    reply: StopReason<u64>,
    is_reverse: bool,
    /// The thread whose step gdb believes to be done, and the registers that gdb sees for it.
    stepper: u32,
    registers: RegisterFile,
}

impl Deferred {
    pub(super) fn registers(&self, thread: u32) -> Option<&RegisterFile> {
        (thread == self.stepper).then_some(&self.registers)
    }
}

/// The thread that `reply` names, unless the replay is at one of its ends.
fn stopped_thread(reply: StopReason<u64>) -> Option<u32> {
    match reply {
        StopReason::SwBreak(tid)
        | StopReason::Library(tid)
        | StopReason::Fork { cur_tid: tid, .. }
        | StopReason::VFork { cur_tid: tid, .. }
        | StopReason::Watch { tid, .. }
        | StopReason::SignalWithThread { tid, .. }
        | StopReason::CatchSyscall { tid: Some(tid), .. } => Some(index_of(tid)),
        _ => None,
    }
}

impl Debuggee<'_> {
    /// Takes gdb's request as done, although the process has not moved.
    pub(super) fn forget_request(&mut self) {
        self.stepping = None;
        self.step_range = [0; 2];
        self.is_reverse = false;
    }

    /// Tells gdb that `thread` has made a step, although the process has not moved.
    pub(in super::super) fn feign_step(&mut self, thread: u32) -> StopReason<u64> {
        let reply = StopReason::SignalWithThread { tid: tid_of(thread), signal: Signal::SIGTRAP };
        if let Some(mut registers) = self.registers_of(thread) {
            registers.set_pc(registers.pc().wrapping_add(1));
            self.deferred =
                Some(Deferred { reply: StopReason::DoneStep, is_reverse: false, stepper: thread, registers });
        }
        reply
    }

    /// Shows gdb the real registers again after [`Self::feign_step`].
    pub(in super::super) fn end_feigned_step(&mut self) {
        self.deferred.take_if(|it| it.reply == StopReason::DoneStep);
    }

    /// Runs the process as gdb has asked, and returns the reply.
    pub(in super::super) fn execute(&mut self, interrupt: Interrupt<'_>) -> Result<StopReason<u64>, DebugError> {
        if let Some(parent) = self.forks.take_vfork() {
            self.forget_request();
            return Ok(StopReason::VForkDone(parent));
        }
        let is_reverse = self.is_reverse;
        let is_alone = if is_reverse { self.client.resumed_thread.is_some() } else { self.is_scheduler_locked };
        let is_replaying = self.order.is_none() && self.scratch.diverted().is_none();
        let deferred = self.deferred.take().filter(|it| is_replaying && it.is_reverse == is_reverse);
        // A second step of the same thread comes from `set scheduler-locking`, and gdb accepts any reply to that.
        let is_second = deferred.as_ref().is_some_and(|it| self.stepping == Some(it.stepper));
        let stepper = if is_alone && !is_second { self.stepping } else { None };
        let before = stepper.and_then(|thread| self.registers_of(thread));
        let reply = if let Some(deferred) = deferred {
            self.forget_request();
            deferred.reply
        } else {
            self.breakpoints.arm(&mut self.timeline.traps);
            if let Some(registers) = before.as_ref()
                && is_replaying
            {
                self.breakpoints.arm_removed(registers.pc(), &mut self.timeline.traps);
            }
            self.move_process(interrupt)?
        };
        let Some(stopped) = stopped_thread(reply) else { return Ok(reply) };
        self.focus = stepper.unwrap_or(stopped);
        let (Some(stepper), Some(mut registers)) = (stepper, before) else { return Ok(reply) };
        if stepper == stopped {
            return Ok(reply);
        }
        // At the old address, or at that of another instruction, gdb might see a breakpoint and count a hit. So it sees the
        // next byte, until it resumes the process.
        registers.set_pc(registers.pc().wrapping_add(1));
        self.deferred = Some(Deferred { reply, is_reverse, stepper, registers });
        Ok(StopReason::SignalWithThread { tid: tid_of(stepper), signal: Signal::SIGTRAP })
    }
}
