//! Takes and restores checkpoints. The debugged process has halted, and the others pause meanwhile.

use super::{Event, POLL, Pass, skip_output};
use crate::EngineError;
use crate::checkpoint::{Checkpoint, Frozen, has_uncopied_memory, resident_bytes};
use crate::error::ensure;
use relive_control_block::control_block::ControlBlock;
use relive_processes::launch::supervise::SupervisedChild;
use relive_processes::procfs;
use relive_session::replay::processes_of;
use relive_trace::control::debugger::Reason;
use relive_trace::control::debugger::processes::{CopiedProcess, CopiedProcesses, PROCESSES_MAX};
use relive_trace::control::debugger::{Link, Moment, NO_COPY, RUNNING, Stop, command};
use relive_trace::control::{TurnSlot, turn};
use rustix::thread::futex;
use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::time::{Duration, Instant};

/// There is no checkpoint if no further process pauses for this long. One that computes beside the debugged one never does.
const PAUSE_TIMEOUT: Duration = Duration::from_millis(100);
/// How often the launcher checks whether a process has made its checkpoint.
const ANSWER_POLL: Duration = Duration::from_micros(200);

/// The id under which a process's parent knows it, and its present one.
#[derive(Clone, Copy, Default)]
struct Pids {
    first_pid: u32,
    pid: u32,
}

/// The other processes pause as long as this exists.
struct Pause<'a>(&'a CopiedProcesses);

impl<'a> Pause<'a> {
    fn begin(table: &'a CopiedProcesses, pids: &[Pids]) -> Self {
        for (index, entry) in table.entries.iter().enumerate() {
            let Pids { first_pid, pid } = pids.get(index).copied().unwrap_or_default();
            entry.first_pid.store(first_pid, Release);
            entry.pid.store(pid, Release);
            entry.answer.store(0, Release);
        }
        table.pause.fetch_add(1, AcqRel);
        Self(table)
    }
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        self.0.pause.fetch_add(1, AcqRel);
        let _ = futex::wake(&self.0.pause, futex::Flags::empty(), i32::MAX as u32);
    }
}

/// Takes over the process that the replay has named, which the launcher will kill.
fn adopt(shared: &ControlBlock, pid: u32) -> Result<SupervisedChild, EngineError> {
    let process = SupervisedChild::adopt(pid)?;
    if process.has_ended()? || shared.is_mapped_by(pid) { Ok(process) } else { Err(EngineError::Checkpoint) }
}

fn is_copy(answer: u32) -> bool {
    !matches!(answer, 0 | NO_COPY)
}

fn await_answer(entry: &CopiedProcess, may_come: impl Fn() -> bool) -> bool {
    while entry.answer.load(Acquire) == 0 && may_come() {
        std::thread::sleep(ANSWER_POLL);
    }
    is_copy(entry.answer.load(Acquire))
}

/// Makes a frozen fork fork again. Returns the new process's id.
fn copy(link: &Link, frozen: &Frozen) -> Option<u32> {
    link.copy.store(0, Relaxed);
    link.restore.store(frozen.fork.pid(), Release);
    let _ = futex::wake(&link.restore, futex::Flags::empty(), i32::MAX as u32);
    while link.copy.load(Acquire) == 0 && procfs::alive(frozen.fork.pid()) {
        let _ = futex::wait(&link.copy, futex::Flags::empty(), 0, Some(&POLL));
    }
    Some(link.copy.load(Acquire)).filter(|&pid| is_copy(pid))
}

impl Pass<'_> {
    /// The ids of the processes to copy, with the debugged one first. `None` while one is missing or only starting.
    fn copied_pids(&self) -> Option<Vec<u32>> {
        let debugged = self.link().pid.load(Relaxed);
        if self.replayer.selection().only().is_some() {
            // The other processes are ancestors that only wait.
            return Some(vec![debugged]);
        }
        let is_starting = |slot: &TurnSlot| slot.state.load(Acquire) == turn::RUNNING && slot.pid.load(Acquire) == 0;
        let mut pids = vec![debugged];
        pids.extend(processes_of(&self.shared).into_iter().filter(|&pid| pid != debugged));
        let is_whole = pids.contains(&self.root.pid()) && !self.shared.turns().iter().any(is_starting);
        (is_whole && pids.len() <= PROCESSES_MAX).then_some(pids)
    }

    /// Takes a checkpoint at `stop`, unless a process cannot be copied, or they are too large for `budget` bytes.
    pub(crate) fn checkpoint(&mut self, stop: Stop, budget: u64) -> Result<(), EngineError> {
        // A copy would not describe its system call again, and a new child may not be listed yet.
        if stop.at.is_in_kernel() && stop.reason != Reason::MpiStep || self.checkpoints.has(stop.at) {
            return Ok(());
        }
        let halted_at = self.halted_at;
        ensure(halted_at.clock == stop.at.clock, "a checkpoint is wanted for another moment than the present")?;
        let Some(pids) = self.copied_pids() else {
            log::debug!(
                "no checkpoint at clock {}: a process is starting or has ended, or they are too many",
                stop.at.clock
            );
            return Ok(());
        };
        let bytes: u64 = pids.iter().copied().map(resident_bytes).sum();
        if bytes >= budget || pids.iter().copied().any(has_uncopied_memory) {
            log::debug!("no checkpoint at clock {}: its {bytes} bytes are too many, or some are shared", stop.at.clock);
            return Ok(());
        }
        let block = Arc::clone(&self.shared);
        let table = &block.control().gdb.processes;
        let first_pid = |pid| table.find(pid).map_or(pid, |entry| entry.first_pid.load(Acquire));
        let _pause =
            Pause::begin(table, &pids.iter().map(|&pid| Pids { first_pid: first_pid(pid), pid }).collect::<Vec<_>>());
        let processes = self.freeze(&table.entries[..pids.len()])?;
        ensure(self.halted_at == halted_at, "taking a checkpoint has moved the process")?;
        if processes.len() == pids.len() && (pids.len() == 1 || self.copied_pids() == Some(pids)) {
            let shared = self.shared.snapshot()?;
            let mpi_steps = self.link().mpi_steps.load(Relaxed);
            let bytes = bytes + shared.bytes();
            let reached = self.shared.turns().iter().map(TurnSlot::reached).collect();
            return self.checkpoints.add(
                Checkpoint { stop, halted_at, processes, shared, events: self.events(), mpi_steps, reached, bytes },
                budget,
            );
        }
        log::debug!("no checkpoint at clock {}: another process has not paused", stop.at.clock);
        Ok(())
    }

    /// Returns the forks of those processes that make one.
    fn freeze(&mut self, entries: &[CopiedProcess]) -> Result<Vec<Frozen>, EngineError> {
        self.link().copy.store(0, Relaxed);
        self.send(command::CHECKPOINT)?;
        let Event::Halted(_) = self.wait(&mut || false, &mut |_| {})? else { return Err(EngineError::Checkpoint) };
        entries[0].answer.store(self.link().copy.load(Acquire), Release);
        let mut forks = Vec::new();
        let mut since = Instant::now();
        for entry in entries {
            if await_answer(entry, || since.elapsed() < PAUSE_TIMEOUT) {
                since = Instant::now();
                let fork = adopt(&self.shared, entry.answer.load(Acquire))?;
                let pid = entry.pid.load(Acquire);
                let is_root = entries.len() == 1 || pid == self.root.pid();
                forks.push(Frozen { fork, first_pid: entry.first_pid.load(Acquire), pid, is_root });
            }
        }
        Ok(forks)
    }

    /// Replaces the processes by copies of the checkpoint at the moment `at`. Returns `false` if that has failed.
    pub(crate) fn restore(&mut self, at: Moment, echoed: [u64; 2]) -> Result<bool, EngineError> {
        self.kill();
        let Some(checkpoint) = self.checkpoints.last(|it| it.stop.at == at) else { return Ok(false) };
        log::debug!("restoring the checkpoint at clock {}", at.clock);
        let halted_at = checkpoint.halted_at;
        self.halted_at = halted_at;
        self.shared.restore(&checkpoint.shared)?;
        skip_output(&self.shared, echoed);
        let block = Arc::clone(&self.shared);
        let link = &block.control().gdb;
        link.state.store(RUNNING, Relaxed);
        link.mpi_steps.store(checkpoint.mpi_steps, Relaxed);
        let pids: Vec<_> =
            checkpoint.processes.iter().map(|it| Pids { first_pid: it.first_pid, pid: it.pid }).collect();
        let _pause = Pause::begin(&link.processes, &pids);
        for (index, (frozen, entry)) in checkpoint.processes.iter().zip(&link.processes.entries).enumerate() {
            let Some(pid) = copy(link, frozen) else { return Ok(false) };
            let process = adopt(&self.shared, pid)?;
            if frozen.is_root {
                self.root = process;
                self.has_ended = false;
            } else {
                self.copies.push(process);
            }
            if index == 0 {
                link.pid.store(pid, Relaxed);
            } else if !await_answer(entry, || procfs::alive(pid)) {
                return Ok(false);
            }
            entry.pid.store(pid, Release);
        }
        let Event::Halted(stop) = self.wait(&mut || false, &mut |_| {})? else { return Ok(false) };
        ensure(stop.at == halted_at, "a restored process is not at the moment of its checkpoint")?;
        Ok(true)
    }
}
