//! Turns what the gate reports into records of the event log.

use crate::thread_log::Stopwatch;
use crate::{Object, Op, flag, logging_thread, stopwatch, syscalls};
use relive_eventlog::Record;
use relive_order::Kind;
use relive_rt::gate::observer::Observer;
use relive_rt::gate::operation::{Action, Described, Details, Wait};
use relive_rt::state::thread::{self, Thread};

/// The log from which the launcher builds the timeline.
#[derive(Debug)]
pub struct EventLog;

impl Observer for EventLog {
    #[inline(always)]
    fn requested(&self, operation: &Described) {
        if let Some(op) = logged_op(operation.kind) {
            let details = Details { is_fresh: false, ..operation.details };
            crate::request(op, operation.pc, || logged(op, operation.object, details));
        }
    }

    #[inline(always)]
    fn completed(&self, operation: &Described) {
        if let Some(op) = logged_op(operation.kind) {
            crate::complete(op, operation.pc, || logged(op, operation.object, operation.details));
        }
    }

    #[inline(always)]
    fn action(&self, action: &Action<'_>) {
        match *action {
            Action::StartsProgram(auxiliary) => crate::program_starts(auxiliary),
            // SAFETY: the name is a string.
            Action::NamesThread(thread, name) => unsafe { crate::named(thread, name.as_ptr().addr()) },
            Action::Starts => crate::start_thread(thread::current()),
            Action::Resumes => stopwatch(thread::current()).resume(),
            Action::Executes(context) => crate::accesses::executes(context),
            Action::PassesSwitch(context) => crate::accesses::passes_switch(context),
            Action::Frees(start, bytes) if crate::is_on() => crate::accesses::frees(start as u64, bytes as u64),
            Action::HasArgument(text) if let Some(thread) = logging_thread() => {
                crate::append_note(thread, Record { payload: text.to_bytes(), ..Record::new(Op::Argument) });
            }
            Action::InstallsHandler(signal) if let Some(thread) = logging_thread() => {
                crate::append_note(thread, Record { object: signal.into(), ..Record::new(Op::Handler) });
            }
            Action::GivesUp(deadline) if let Some(thread) = logging_thread() => syscalls::give_up(thread, deadline),
            Action::HidesLocks if let Some(thread) = logging_thread() => {
                crate::append_note(thread, Record::new(Op::HiddenLocks));
            }
            Action::Finishes => crate::end_thread(Op::Finish),
            Action::Exits => crate::end_thread(Op::Exit),
            Action::Crashes(signal, context) => crate::crashed(signal, context),
            _ => {}
        }
    }

    fn process_starts(&self, thread: &Thread) {
        crate::start_process(thread);
    }

    unsafe fn syscall(&self, number: usize, arguments: &[usize; 6], call: &mut dyn FnMut() -> isize) -> isize {
        let requested = syscalls::begin(number, arguments);
        let result = call();
        // SAFETY: guaranteed by the caller.
        unsafe { syscalls::end(requested, number, arguments, result) };
        result
    }

    fn stop_clock(&self) -> bool {
        let running = logging_thread().map(stopwatch).filter(|stopwatch| stopwatch.is_running.get());
        running.map(Stopwatch::pause).is_some()
    }
}

#[inline(always)]
fn logged_op(kind: Kind) -> Option<Op> {
    Some(match kind {
        Kind::Lock => Op::Lock,
        Kind::ReadLock => Op::ReadLock,
        Kind::WriteLock => Op::WriteLock,
        Kind::SpinLock => Op::SpinLock,
        Kind::StreamLock => Op::StreamLock,
        Kind::Unlock | Kind::RwUnlock | Kind::SpinUnlock | Kind::StreamUnlock => Op::Unlock,
        Kind::Wake => Op::ConditionWait,
        Kind::Signal => Op::Signal,
        Kind::Broadcast => Op::Broadcast,
        Kind::Post => Op::Post,
        Kind::SemWait => Op::SemaphoreWait,
        Kind::Arrive => Op::Arrive,
        Kind::Depart => Op::Depart,
        Kind::Create => Op::Create,
        Kind::Join => Op::Join,
        Kind::OnceDone => Op::Once,
        _ => return None,
    })
}

/// The object and the detail word of a record of the event log.
fn logged(op: Op, address: usize, details: Details) -> (Object, u64) {
    let object = Object { address: address as u64, key: details.shared_key.unwrap_or(0) };
    if matches!(op, Op::Arrive | Op::Depart) {
        return (object, details.count.into());
    }
    let mut word = match details.wait {
        Wait::Forever => 0,
        Wait::MayFail => flag::MAY_FAIL,
        Wait::TimedOut(deadline) => crate::timed_out_at(deadline),
    };
    for (is_set, bit) in
        [(details.is_reentrant, flag::REENTRANT), (details.is_robust, flag::ROBUST), (details.is_fresh, flag::FRESH)]
    {
        if is_set {
            word |= bit;
        }
    }
    (object, word | u64::from(details.count) << flag::VALUE_SHIFT)
}
