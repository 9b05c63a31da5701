//! The observers that this runtime has, and what each makes of the operations of the program.

use crate::environment::mpi::guide::Guide;
use crate::gate::observer::Observer;
use crate::gate::operation::{Action, Details, Operation, Wait};
use crate::gate::schedule::locks;
use crate::tools::event_log::{self, Object, Op, flag};
use crate::tools::races;
use relive_order::Kind;

/// All observers.
pub(crate) type Observers = (Guide, (LockTable, (RaceDetector, EventLog)));

/// The gdb server's table of who holds and who waits for which object.
pub(crate) struct LockTable;

impl Observer for LockTable {
    #[inline(always)]
    fn requested(operation: &Operation<impl Fn() -> Details>) {
        if !matches!(operation.kind, Kind::StreamLock | Kind::Join) {
            locks::waits_for(operation.object, operation.kind, operation.pc);
        }
    }

    #[inline(always)]
    fn completed(operation: &Operation<impl Fn() -> Details>) {
        match operation.kind {
            Kind::Lock | Kind::ReadLock | Kind::WriteLock | Kind::SpinLock => {
                locks::holds(operation.object, operation.kind, operation.pc);
            }
            Kind::Unlock | Kind::RwUnlock | Kind::SpinUnlock => locks::releases(operation.object),
            _ => {}
        }
    }
}

/// The race detector. It gets the events themselves, with their clocks, when a replay completes them.
pub(crate) struct RaceDetector;

impl Observer for RaceDetector {
    #[inline(always)]
    fn action(action: &Action<'_>) {
        match *action {
            Action::CreatesProcess => races::creates_process(),
            // SAFETY: the name is a string.
            Action::NamesThread(thread, name) => unsafe { races::named(thread, name.as_ptr().addr()) },
            Action::InstallsHandler(signal) => races::installs_handler(signal),
            Action::StartsHandler(signal) => races::starts_handler(signal),
            Action::UnlocksForeignMutex(mutex) => races::unlocks_foreign_mutex(mutex),
            Action::LocksRobustMutex(clock) => races::robust(clock, true),
            Action::UnlocksRobustMutex(clock) => races::robust(clock, false),
            Action::LeavesStreamBuffer(ref buffer) => races::leaves_stream_buffer(buffer.clone()),
            Action::Reads(start, bytes) => races::syscall_read(start, bytes),
            Action::Writes(start, bytes) => races::written(start, bytes),
            Action::StartsProgram(_) | Action::CallsOnce => {}
        }
    }

    #[inline(always)]
    fn wants_accesses() -> bool {
        races::is_on()
    }
}

/// The log from which the launcher builds the timeline.
pub(crate) struct EventLog;

impl Observer for EventLog {
    #[inline(always)]
    fn requested(operation: &Operation<impl Fn() -> Details>) {
        if let Some(op) = logged_op(operation.kind) {
            let details = || Details { is_fresh: false, ..(operation.details)() };
            event_log::request(op, operation.pc, || logged(op, operation.object, details()));
        }
    }

    #[inline(always)]
    fn completed(operation: &Operation<impl Fn() -> Details>) {
        if let Some(op) = logged_op(operation.kind) {
            event_log::complete(op, operation.pc, || logged(op, operation.object, (operation.details)()));
        }
    }

    #[inline(always)]
    fn action(action: &Action<'_>) {
        match *action {
            Action::StartsProgram(auxiliary) => event_log::program_starts(auxiliary),
            // SAFETY: the name is a string.
            Action::NamesThread(thread, name) => unsafe { event_log::named(thread, name.as_ptr().addr()) },
            _ => {}
        }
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
        Kind::Join => Op::Join,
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
        Wait::TimedOut(deadline) => event_log::timed_out_at(deadline),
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
