//! Builds the plan of a replay from a verified recording.
//!
//! The runtime reads the plan inside the program without checking it, so only
//! what passed [`Recording::open`] and [`DerivedOrder::read`] may come here.

use crate::bytes::{write_plan_header, write_plan_process, write_plan_thread};
use crate::derived::DerivedOrder;
use crate::layout::{NONE, end};
use crate::mpi;
use crate::plan::{IN_SPOOL, PLAN_MAGIC, PlanHeader, PlanProcess, PlanThread, role};
use crate::recording::{End, Recording, Snapshot};
use relive_spool::Bytes;
use std::os::fd::AsRawFd;

use std::collections::BTreeMap;
use std::io::{self, Write};

/// Computes the layout of a plan and writes it.
#[derive(Debug)]
pub struct PlanBuilder<'a> {
    recording: &'a Recording,
    derived: Option<&'a DerivedOrder>,
    roles: &'a [u32],
    sources: &'a [Vec<u8>],
    unlocated_crashes: &'a [u32],
    /// The prepared MPI logs, by thread index.
    logs: BTreeMap<u32, Vec<u8>>,
    children_offset: u64,
    streams_offset: u64,
    inputs: &'a [Bytes],
    start: Option<&'a Snapshot>,
}

/// The tables of a plan, and the byte strings that follow the lists of children.
#[derive(Default)]
struct Layout<'a> {
    threads: Vec<PlanThread>,
    processes: Vec<PlanProcess>,
    strings: Vec<&'a [u8]>,
    end: u64,
}

impl<'a> Layout<'a> {
    /// Appends a string, and returns its offset.
    fn copy(&mut self, string: &'a [u8]) -> u64 {
        let offset = self.end;
        self.strings.push(string);
        self.end += string.len() as u64;
        offset
    }

    /// Like [`Self::copy`], but leaves a string in the spool.
    fn place(&mut self, string: &'a Bytes) -> u64 {
        string.spool_offset().map_or_else(|| self.copy(string), |offset| IN_SPOOL | offset)
    }
}

static EMPTY: Bytes = Bytes::EMPTY;

impl<'a> PlanBuilder<'a> {
    /// Lays out the plan that replays `recording`, by its derived order if one is given.
    pub fn new(recording: &'a Recording, derived: Option<&'a DerivedOrder>) -> Self {
        let threads = u64::from(recording.thread_count()) * size_of::<PlanThread>() as u64;
        let processes = u64::from(recording.process_count()) * size_of::<PlanProcess>() as u64;
        let children: usize = (0..recording.thread_count()).map(|thread| recording.children(thread).len()).sum();
        let children_offset = size_of::<PlanHeader>() as u64 + threads + processes;
        let streams_offset = children_offset + (children * size_of::<u32>()) as u64;
        Self {
            recording,
            derived,
            unlocated_crashes: &[],
            roles: &[],
            sources: &[],
            logs: mpi::write_plans(recording.threads()),
            children_offset,
            streams_offset,
            inputs: &[],
            start: None,
        }
    }

    /// Sets the result of [`Recording::expand_inputs`].
    #[must_use]
    pub fn with_inputs(self, inputs: &'a [Bytes]) -> Self {
        Self { inputs, ..self }
    }

    /// Makes the replay begin with the process of this snapshot, and not at the start of the trace.
    #[must_use]
    pub fn with_start(self, start: Option<&'a Snapshot>) -> Self {
        Self { start, ..self }
    }

    /// Sets the [`role`] of each process image, by index. By default every image is replayed completely.
    #[must_use]
    pub fn with_roles(self, roles: &'a [u32]) -> Self {
        Self { roles, ..self }
    }

    /// Gives each process image, by index, its [`PlanProcess::unlocated_crash`].
    #[must_use]
    pub fn with_unlocated_crashes(self, unlocated_crashes: &'a [u32]) -> Self {
        Self { unlocated_crashes, ..self }
    }

    /// Sets the [edge sources](crate::edge_sources) of each thread, by index. By default every event is a source.
    #[must_use]
    pub fn with_sources(self, sources: &'a [Vec<u8>]) -> Self {
        Self { sources, ..self }
    }

    /// Bytes of the plan.
    pub fn bytes(&self) -> u64 {
        self.layout().end
    }

    /// Writes the plan, exactly [`PlanBuilder::bytes`] bytes.
    ///
    /// # Errors
    /// Any error from `to`.
    pub fn write(&self, to: &mut impl Write) -> io::Result<()> {
        let threads_offset = size_of::<PlanHeader>() as u64;
        let thread_count = self.recording.thread_count();
        let layout = self.layout();
        let spool = relive_spool::spool();
        to.write_all(&write_plan_header(&PlanHeader {
            magic: PLAN_MAGIC,
            spool_bytes: spool.as_ref().map(|file| file.metadata()).transpose()?.map_or(0, |found| found.len()),
            spool: spool.map_or(0, |file| file.as_raw_fd() as u32),
            first_thread: self.start.map_or(0, Snapshot::first_thread),
            thread_count,
            process_count: self.recording.process_count(),
            threads_offset,
            processes_offset: threads_offset + u64::from(thread_count) * size_of::<PlanThread>() as u64,
        }))?;
        layout.threads.iter().try_for_each(|thread| to.write_all(&write_plan_thread(thread)))?;
        layout.processes.iter().try_for_each(|process| to.write_all(&write_plan_process(process)))?;
        for index in 0..thread_count {
            for child in self.recording.children(index) {
                to.write_all(&child.to_le_bytes())?;
            }
        }
        layout.strings.iter().try_for_each(|string| to.write_all(string))
    }

    fn layout(&self) -> Layout<'_> {
        let mut layout = Layout { end: self.streams_offset, ..Layout::default() };
        self.lay_out_threads(&mut layout);
        for index in 0..self.recording.process_count() {
            let inputs = self.inputs.get(index as usize).unwrap_or(&EMPTY);
            let snapshot = match self.start {
                Some(start) => (start.process == index).then_some(start),
                None => self.recording.restored_from(index),
            };
            let description = snapshot.map_or(&[][..], |snapshot| &snapshot.description);
            let process = PlanProcess {
                inputs_offset: layout.place(inputs),
                inputs_len: inputs.len() as u64,
                snapshot_offset: layout.copy(description),
                snapshot_len: description.len() as u64,
                ..self.process(index)
            };
            layout.processes.push(process);
        }
        layout
    }

    fn lay_out_threads<'s>(&'s self, layout: &mut Layout<'s>) {
        let mut process_of = vec![NONE; self.recording.thread_count() as usize];
        for process in self.recording.processes() {
            process.threads.iter().for_each(|&thread| process_of[thread as usize] = process.index);
        }
        let mut children_offset = self.children_offset;
        for (index, process) in (0..).zip(process_of) {
            let thread = self.recording.thread(index);
            let stream = thread.map_or(&EMPTY, |thread| &thread.stream);
            let schedule = thread.map_or(&EMPTY, |thread| &thread.schedule);
            let waits = self.derived.map_or(&EMPTY, |order| order.waits(index));
            let sources = self.sources.get(index as usize).map_or(&[][..], Vec::as_slice);
            let log = self.logs.get(&index).map_or(&[][..], Vec::as_slice);
            let planned = PlanThread {
                parent: thread.and_then(|thread| thread.parent).unwrap_or(NONE),
                child_number: thread.map_or(0, |thread| thread.child_number),
                process,
                finished: thread.map_or(0, |thread| u32::from(thread.finished)),
                events: thread.map_or(0, |thread| thread.events),
                start_clock: thread.map_or(0, |thread| thread.start_clock),
                stream_offset: layout.place(stream),
                stream_len: stream.len() as u64,
                derived_offset: layout.place(waits),
                derived_len: waits.len() as u64,
                sources_offset: layout.copy(sources),
                sources_len: sources.len() as u64,
                mpi_offset: layout.copy(log),
                mpi_len: log.len() as u64,
                schedule_offset: layout.place(schedule),
                schedule_len: schedule.len() as u64,
                children_offset,
                children_count: self.recording.children(index).len() as u64,
            };
            children_offset += planned.children_count * size_of::<u32>() as u64;
            layout.threads.push(planned);
        }
    }

    fn process(&self, index: u32) -> PlanProcess {
        let role = self.roles.get(index as usize).copied().unwrap_or(role::WHOLE);
        let (main_thread, exit_thread) = (NONE, NONE);
        let process = self.recording.process(index);
        // A replay of a recording that ends early does not reach the signal.
        let fatal = process.and_then(|process| process.fatal_signal).filter(|_| !self.recording.ends_early());
        let absent = PlanProcess {
            main_thread,
            end: end::LIVE,
            exit_code: 0,
            exit_thread,
            pid: 0,
            role,
            signal: fatal.map_or(0, |fatal| fatal.signal),
            crash_thread: fatal.map_or(NONE, |fatal| fatal.thread),
            crash_instruction: fatal.map_or(0, |fatal| fatal.instruction),
            inputs_offset: 0,
            inputs_len: 0,
            snapshot_offset: 0,
            snapshot_len: 0,
        };
        let Some(process) = process else { return absent };
        let plan = PlanProcess { main_thread: process.main_thread, pid: process.pid, ..absent };
        match process.end {
            End::Live => {
                PlanProcess { exit_code: self.unlocated_crashes.get(index as usize).map_or(0, |&it| it), ..plan }
            }
            End::Exited { code, thread } => {
                PlanProcess { end: end::EXITED, exit_code: code, exit_thread: thread.unwrap_or(NONE), ..plan }
            }
            End::Executed { thread } => PlanProcess { end: end::EXECUTED, exit_thread: thread.unwrap_or(NONE), ..plan },
            End::Stopped { .. } => PlanProcess { end: end::STOPPED, ..plan },
        }
    }
}
