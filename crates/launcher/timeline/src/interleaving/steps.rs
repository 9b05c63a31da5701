//! Reads what the threads of one process did near the inspected switches, from an event log.

use super::calls::Calls;
use super::goroutines::Scope;
use crate::BuildError;
use crate::build::merge::Merge;
use crate::names::Names;
use crate::source::Replay;
use crate::text::printable;
use relive_eventlog::Op;
use relive_languages::Language;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// An access, an operation on a synchronisation object, a switch or a crash.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) thread: u32,
    /// The thread again, or a number for its goroutine.
    pub(super) actor: u32,
    pub(super) at: Option<Instant>,
    pub(super) op: Op,
    /// Empty for a switch or a crash.
    pub(super) bytes: Range<u64>,
    pub(super) detail: u64,
    pub(super) site: u32,
    pub(super) events: u64,
}

/// When an instruction was executed, and what is known of it without a stack.
#[derive(Clone, Copy, Debug)]
pub struct Instant {
    /// The ticket of its thread run.
    pub ticket: u64,
    /// The ticks since that began.
    pub ticks: u64,
    /// Its address.
    pub ip: u64,
    /// Its register r14.
    pub(super) goroutine: u64,
}

impl Instant {
    fn of(payload: &[u8]) -> Option<Self> {
        let [ticket, ticks, ip, goroutine] = payload.as_chunks().0.first_chunk()?.map(u64::from_le_bytes);
        Some(Self { ticket, ticks, ip, goroutine })
    }
}

impl Step {
    pub(super) fn is_access(&self) -> bool {
        matches!(self.op, Op::Read | Op::Write | Op::Free)
    }

    pub(super) fn changes(&self) -> bool {
        !matches!(self.op, Op::Read | Op::ReadLock)
    }

    pub(super) fn touches(&self, bytes: &Range<u64>) -> bool {
        self.bytes.start < bytes.end && bytes.start < self.bytes.end
    }
}

/// What a step does, if the report shows such steps. Unlocks are left out, because their locks say the same.
pub(super) fn verb(op: Op) -> Option<&'static str> {
    Some(match op {
        Op::Read => "reads",
        Op::Write => "writes",
        Op::Free => "frees",
        Op::Lock | Op::SpinLock | Op::ReadLock | Op::WriteLock => "locks",
        Op::ConditionWait | Op::FutexWait | Op::SemaphoreWait => "waits on",
        Op::Signal | Op::Broadcast | Op::FutexWake => "signals",
        Op::Post => "posts",
        Op::Crash => "crashes",
        Op::Switch => "is preempted",
        _ => return None,
    })
}

/// Puts the steps in order. An operation stands where its thread has asked for it.
#[derive(Default)]
struct Order {
    all: Vec<Step>,
    /// For each thread, the index of the operation that it waits for.
    requests: BTreeMap<u32, usize>,
    /// The operations at whose entries their threads were preempted. The log has the entry before that switch.
    postponed: BTreeMap<u32, Step>,
    held: BTreeSet<u64>,
}

impl Order {
    fn add(&mut self, step: Step, is_request: bool) {
        let thread = step.thread;
        if step.op == Op::Switch {
            if step.detail != 0 && self.requests.get(&thread).is_some_and(|index| index + 1 == self.all.len()) {
                self.requests.remove(&thread);
                self.postponed.extend(self.all.pop().map(|request| (thread, request)));
            }
        } else if is_request {
            self.requests.insert(thread, self.all.len());
        } else if !step.is_access() && step.op != Op::Crash {
            if step.op == Op::Lock {
                self.held.insert(step.bytes.start);
            }
            if self.requests.remove(&thread).is_some() {
                return;
            }
            return self.all.push(self.postponed.remove(&thread).unwrap_or(step));
        }
        self.all.push(step);
    }

    /// A postponed operation that has not completed blocks, unless the run ended before its thread went on.
    fn finish(&mut self) {
        let has_crashed = self.all.iter().any(|step| step.op == Op::Crash);
        for step in std::mem::take(&mut self.postponed).into_values() {
            if !has_crashed && (step.op != Op::Lock || self.held.contains(&step.bytes.start)) {
                self.add(step, true);
            }
        }
    }
}

/// The steps of one run, in their order.
#[derive(Default)]
pub struct Steps {
    pub(super) all: Vec<Step>,
    /// The indices of the switches.
    pub(super) switches: Vec<usize>,
    pub(super) names: Names,
    pub(super) process: u32,
    pub(super) threads: BTreeMap<u32, String>,
    /// The names that the program has given to them. Those of a test runner name their tests.
    pub(super) given_names: BTreeMap<u32, String>,
    /// The operations that never completed.
    pub(super) blocked: Vec<usize>,
    pub(super) calls: Calls,
    /// Which accesses have stayed, if the steps are those of goroutines.
    pub(super) scope: Option<Scope>,
    /// Whether the process has a virtual machine, whose frames are left out.
    pub has_virtual_machine: bool,
}

impl Steps {
    /// Reads the steps of the process with this index.
    ///
    /// # Errors
    /// [`BuildError`] if the log is damaged.
    pub fn read(replay: &Replay, process: u32) -> Result<Self, BuildError> {
        let threads = replay.threads.iter().filter(|(_, thread)| thread.process == process);
        let threads: BTreeMap<u32, String> = threads.map(|(&index, thread)| (index, thread.name.clone())).collect();
        let mut names = Names::default();
        let (mut order, mut calls, mut given_names) = (Order::default(), Calls::default(), BTreeMap::new());
        let mut records = Merge::new(&replay.log);
        while let Some((thread, record)) = records.next()? {
            if !threads.contains_key(&thread) {
                continue;
            }
            calls.add(thread, &record, order.all.len());
            let site = names.site(process, record.site);
            let size = match record.op {
                Op::Site => {
                    names.define_site(site, &record);
                    continue;
                }
                Op::Module => {
                    names.add_module(process, &record, replay.recorded_paths.as_deref());
                    continue;
                }
                Op::Name => {
                    given_names.insert(record.object as u32, printable(String::from_utf8_lossy(record.payload).into()));
                    continue;
                }
                Op::Read | Op::Write | Op::Free => record.key,
                Op::Switch | Op::Crash => 0,
                Op::Unlock => {
                    order.held.remove(&record.object);
                    continue;
                }
                op if verb(op).is_none() => continue,
                _ => 1,
            };
            let bytes = record.object..record.object.saturating_add(size);
            let step = Step {
                thread,
                actor: thread,
                at: Instant::of(record.payload),
                op: record.op,
                bytes,
                detail: record.detail,
                site,
                events: record.events,
            };
            order.add(step, record.is_request);
        }
        names.resolve();
        let has_virtual_machine = names.leave_out_virtual_machine(process);
        let mut steps = Self { names, process, threads, given_names, calls, has_virtual_machine, ..Self::default() };
        order.finish();
        steps.replace(order.all);
        steps.blocked = order.requests.into_values().collect();
        Ok(steps)
    }

    /// The language of the process's runtime.
    pub fn language(&self) -> Option<Language> {
        self.names.language(self.process)
    }

    pub(super) fn replace(&mut self, all: Vec<Step>) {
        self.switches = (0..all.len()).filter(|&index| all[index].op == Op::Switch).collect();
        self.blocked.clear();
        self.all = all;
    }

    /// The steps after switch number `switch`.
    pub(super) fn after(&self, switch: usize) -> &[Step] {
        self.switches.get(switch).map_or(&[], |&index| &self.all[index + 1..])
    }
}
