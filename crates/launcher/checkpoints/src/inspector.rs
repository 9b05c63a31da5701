//! Lets `relive why` visit the moments of one process, and search its past.

pub mod walk;

use crate::EngineError;
use crate::halt::{self, Halt};
use crate::memory::Memory;
use crate::note::Note;
use crate::pass::LastCall;
use crate::threads::{Thread, leave_runtime};
pub use crate::timeline::history::{Hit, Sought};
use crate::timeline::{Arrival, Place, Settings, Timeline};
use crate::{CHECKPOINT_BYTES, auxv};
use iced_x86::{Decoder, DecoderOptions, Instruction};
use relive_debuginfo::locate::FileUnwinder;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::Outcome;
use relive_processes::maps::{self, Mapping};
use relive_session::replay::Replayer;
use relive_trace::control::debugger::history::{HEAP_FUNCTIONS, STEP_WORDS, STEPS_MAX};
use relive_trace::control::debugger::{Claim, Moment, Reason, Stop};
use std::collections::HashMap;
use std::ffi::OsString;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// The time between checkpoints. Each search and each link costs a run from one.
const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(30);

/// A thread before one instruction.
#[derive(Clone, Copy, Debug, Default)]
pub struct Step {
    /// The moment.
    pub at: Moment,
    /// The index of the thread.
    pub thread: u32,
    /// The registers in encoding order.
    pub general: [u64; 16],
    /// `rflags`.
    pub flags: u64,
    /// The thread pointer.
    pub fs_base: u64,
    /// No other thread has run since this clock value.
    pub alone_since: u64,
    /// The instruction as its file has it. It is invalid if the address cannot be read.
    pub instruction: Instruction,
}

/// How the replay of the process has ended.
#[derive(Clone, Copy, Debug)]
pub enum Finish {
    /// A signal is about to end it.
    Signal(u32),
    /// It is gone, or its recording has ended. The moment is shortly before its last system call.
    Over(Moment, Option<Outcome>),
}

/// A replayed process that can go to any of its moments.
pub struct Inspector<'a> {
    timeline: Timeline<'a>,
    blocked: &'a BlockedSignals,
    /// The memory of the halted process, once it has been opened.
    memory: Option<Memory>,
    /// The call frame information of the runtime, once it has been read.
    unwinder: Option<FileUnwinder>,
    /// From this time on, each movement ends with [`EngineError::Interrupted`].
    pub deadline: Option<Instant>,
    /// Is called during a search, with the clock value that it has gone back to.
    pub on_search: Box<dyn Fn(u64) + 'a>,
}

fn must_stop(blocked: &BlockedSignals, deadline: Option<Instant>) -> bool {
    blocked.poll_termination().is_some() || deadline.is_some_and(|it| Instant::now() >= it)
}

fn decode(memory: &Memory, address: u64) -> Instruction {
    let mut code = [0; 15];
    let count = memory.read(address, &mut code);
    Decoder::with_ip(64, &code[..count], address, DecoderOptions::NONE).decode()
}

impl<'a> Inspector<'a> {
    /// Replays up to the first instruction of process `image`.
    pub fn start(
        replayer: &'a Replayer,
        blocked: &'a BlockedSignals,
        image: u32,
        notify: &'a mut dyn FnMut(Note),
    ) -> Result<Self, EngineError> {
        let settings = Settings {
            budget: CHECKPOINT_BYTES,
            interval: CHECKPOINT_INTERVAL,
            shows_output: replayer.captures_output(),
        };
        let timeline = Timeline::new(replayer, blocked, image, settings, notify)?;
        timeline.shared()?.control().gdb.ignores_dead_values.store(1, Relaxed);
        Ok(Self::on(timeline, blocked))
    }

    fn on(timeline: Timeline<'a>, blocked: &'a BlockedSignals) -> Self {
        Self { timeline, blocked, memory: None, unwinder: None, deadline: None, on_search: Box::new(|_| {}) }
    }

    /// The arguments of the process. Call this before it runs.
    pub fn arguments(&self) -> Option<Vec<OsString>> {
        self.timeline.arguments()
    }

    /// Prepares for searches for heap calls. Call this before the process runs.
    pub fn set_heap_functions(&self, functions: [u64; HEAP_FUNCTIONS.len()]) -> Result<(), EngineError> {
        self.timeline.set_heap_functions(functions)
    }

    /// The address of the program's first instruction.
    pub fn entry_point(&mut self) -> Result<Option<u64>, EngineError> {
        Ok(auxv::entry_point(&self.auxv()?))
    }

    /// The auxiliary vector.
    pub fn auxv(&mut self) -> Result<auxv::Auxv, EngineError> {
        let address = self.timeline.shared()?.control().gdb.auxv.load(Relaxed);
        Ok(auxv::read(self.memory()?, address))
    }

    /// Runs to the end. Also returns the last stop at one of `breakpoints`. `progress` gets the events of `threads`.
    pub fn finish(
        &mut self,
        breakpoints: &[u64],
        threads: &[u32],
        progress: &dyn Fn(u64),
    ) -> Result<(Finish, Option<Stop>), EngineError> {
        self.memory = None;
        let has_skipped = self.timeline.skip_ahead()?;
        let shared = self.timeline.shared()?;
        let mut poll = || {
            progress(threads.iter().map(|&thread| shared.turns()[thread as usize].events.load(Relaxed)).sum());
            must_stop(self.blocked, self.deadline)
        };
        let arrival = self.timeline.run_out(breakpoints, &mut poll)?;
        let link = &shared.control().gdb;
        let last_call = Moment { clock: LastCall::of(link).clock, ip: 0 };
        let finish = match arrival {
            Arrival::At(Stop { reason: Reason::Signal(number), .. }) => Finish::Signal(number),
            Arrival::Gone(outcome) => Finish::Over(last_call, Some(outcome)),
            _ => Finish::Over(last_call, None),
        };
        let mut hit = link.last_hit.get();
        if has_skipped && hit.is_none() && !breakpoints.is_empty() && matches!(finish, Finish::Over(..)) {
            let sought = Sought { instructions: breakpoints.to_vec(), ..Sought::default() };
            hit = self.timeline.last_hit(&sought, last_call, &mut poll)?.map(|hit| hit.stop);
        }
        Ok((finish, hit))
    }

    /// The first moment of the process in the trace, if it has run before that.
    pub fn first_snapshot(&self) -> Option<Moment> {
        self.timeline.lacks_start().then(|| self.timeline.first_moment())
    }

    /// Runs to the crash, the exit or the end of the recording, and halts where the process still has its state.
    pub fn go_to_end(&mut self) -> Result<Moment, EngineError> {
        match self.finish(&[], &[], &|_| {})?.0 {
            Finish::Over(at, Some(_)) => Ok(self.go_to(at)?.at),
            Finish::Over(at, None) => Ok(at),
            Finish::Signal(_) => Ok(self.present()?.at),
        }
    }

    /// Goes to the moment `at`.
    pub fn go_to(&mut self, at: Moment) -> Result<Step, EngineError> {
        self.memory = None;
        self.timeline.reach(at, &mut || must_stop(self.blocked, self.deadline))?;
        self.present()
    }

    /// Goes on to the `count`-th system call with this `number`, and returns its moment.
    pub fn go_to_call(&mut self, number: u64, count: u64) -> Result<Moment, EngineError> {
        self.memory = None;
        self.timeline.run_to_call(number, count, &mut || must_stop(self.blocked, self.deadline))?;
        Ok(self.stop()?.at)
    }

    /// The arguments of the system call that [`Self::go_to_call`] has gone to.
    pub fn call_arguments(&self) -> Result<[u64; 6], EngineError> {
        let shared = self.timeline.shared()?;
        let [_, arguments @ .., _, _] = &shared.control().gdb.syscall;
        Ok(arguments.each_ref().map(|word| word.load(Relaxed)))
    }

    /// Goes to the MPI step with this number, and returns its moment.
    pub fn go_to_mpi_step(&mut self, number: u64) -> Result<Moment, EngineError> {
        self.memory = None;
        match self.timeline.visit(Place::MpiStep(number), &mut || must_stop(self.blocked, self.deadline))? {
            Arrival::At(Stop { at, reason: Reason::MpiStep, .. }) => Ok(at),
            Arrival::At(Stop { reason: Reason::Interrupt, .. }) => Err(EngineError::Interrupted),
            _ => Err(EngineError::Unrepeatable),
        }
    }

    /// Goes to the moment `at`, and returns the number of MPI steps before it.
    pub fn mpi_steps_at(&mut self, at: Moment) -> Result<u64, EngineError> {
        self.go_to(at)?;
        Ok(self.timeline.mpi_steps())
    }

    /// Goes `ticks` further. Unlike [`Self::go_to`] this is cheap, because the process stays the same.
    pub fn advance(&mut self, ticks: u64) -> Result<Step, EngineError> {
        let at = Moment { clock: self.stop()?.at.clock + ticks, ip: 0 };
        self.timeline.scan_to(at, &mut || must_stop(self.blocked, self.deadline))?;
        self.present()
    }

    /// The ticket of the present thread run of a recorded schedule, and the clock value at its start.
    pub fn run(&self) -> Result<(u64, u64), EngineError> {
        let shared = self.timeline.shared()?;
        let run = &shared.control().gdb.run;
        Ok((run.ticket.load(Relaxed), run.start.load(Relaxed)))
    }

    /// The clock value at the start of the thread run with this `ticket`. Goes forward to it, unless it is the present one.
    pub fn start_of_run(&mut self, ticket: u64) -> Result<u64, EngineError> {
        if self.run()?.0 < ticket {
            self.memory = None;
            self.timeline.run_to_ticket(ticket, &mut || must_stop(self.blocked, self.deadline))?;
        }
        Ok(self.run()?.1)
    }

    /// The clock value at which the process comes under the scheduler. Call this before the process runs.
    pub fn start_of_first_run(&mut self) -> Result<u64, EngineError> {
        self.memory = None;
        match self.timeline.run_to_ticket(0, &mut || must_stop(self.blocked, self.deadline)) {
            Ok(()) if let (0, start) = self.run()? => Ok(start),
            // It has been under the scheduler from its start.
            Ok(()) | Err(EngineError::Unrepeatable) => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// Goes to the last instruction of a process that a signal has killed without a halt.
    pub fn go_before_death(&mut self) -> Result<(), EngineError> {
        self.memory = None;
        self.timeline.go_before_death(&mut || must_stop(self.blocked, self.deadline))
    }

    /// Goes to a moment in or just after the call with which this process has created `thread`, if it has.
    pub fn go_to_creation(&mut self, thread: u32) -> Result<Option<Step>, EngineError> {
        let recording = self.timeline.replayer.recording();
        let child = recording.thread(thread).filter(|child| child.restored_at().is_none());
        let parent = child.and_then(|child| recording.thread(child.parent?));
        let parent = parent
            .filter(|parent| recording.process_of(parent.index).is_some_and(|it| it.index == self.timeline.image));
        let Some((parent, child)) = parent.zip(child) else { return Ok(None) };
        let place = Place::Event(parent.index, parent.index().events_until(child.start_clock));
        self.memory = None;
        self.timeline.visit(place, &mut || must_stop(self.blocked, self.deadline))?;
        // The creator may not have run again before the failure.
        let at = self.stop()?.at;
        Ok(self.steps_before(parent.index, at, 1)?.pop())
    }

    /// The same for the `fork` that has created the process `child`.
    pub fn go_to_fork(&mut self, child: u32) -> Result<Option<Step>, EngineError> {
        let thread = self.timeline.replayer.recording().process(child).map(|it| it.main_thread);
        thread.map_or(Ok(None), |thread| self.go_to_creation(thread))
    }

    /// Whether `thread` may have run before its first step: before the first snapshot, or in the parent of a forked process.
    pub fn may_inherit(&self, thread: u32) -> bool {
        let recording = self.timeline.replayer.recording();
        recording.thread(thread).is_some_and(|it| it.restored_at().is_some())
            || recording.process_of(thread).is_some_and(|it| it.main_thread == thread)
    }

    /// The running thread. At a signal its address may be in the runtime.
    pub fn present(&mut self) -> Result<Step, EngineError> {
        let Stop { at, thread, .. } = self.stop()?;
        let view = self.timeline.shared()?.turns()[thread as usize].view.load(Relaxed);
        let memory = self.memory()?;
        let view = memory.view_at(view).ok_or(EngineError::Unrepeatable)?;
        let [general @ .., flags, ip] = memory.words::<18>(view.context).ok_or(EngineError::Unrepeatable)?;
        let instruction = decode(memory, ip);
        let at = Moment { ip, ..at };
        Ok(Step { at, thread, general, flags, fs_base: view.fs_base, alone_since: at.clock, instruction })
    }

    /// Finds the last hit before `limit`.
    pub fn last_hit(&mut self, sought: &Sought, limit: Moment) -> Result<Option<Hit>, EngineError> {
        self.memory = None;
        let shared = self.timeline.shared()?;
        let mut poll = || {
            (self.on_search)(shared.control().gdb.limit.get().clock);
            must_stop(self.blocked, self.deadline)
        };
        let hit = self.timeline.last_hit(sought, limit, &mut poll)?;
        log::debug!("a search back from clock {} ends at {:?}", limit.clock, hit.map(|hit| hit.stop.at.clock));
        Ok(hit)
    }

    /// The last steps of `thread` before `limit`, in order and without a gap. They cover at most about `ticks` ticks.
    pub fn steps_before(&mut self, thread: u32, limit: Moment, ticks: u64) -> Result<Vec<Step>, EngineError> {
        self.memory = None;
        let count =
            self.timeline.log_steps(thread, limit, ticks, &mut || must_stop(self.blocked, self.deadline))? as usize;
        let address = self.timeline.shared()?.control().gdb.step_log.address.load(Relaxed);
        let memory = self.memory()?;
        let mut bytes = vec![0; count.min(STEPS_MAX) * STEP_WORDS * 8];
        memory.read(address, &mut bytes);
        let log = bytes.as_chunks::<8>().0.as_chunks::<STEP_WORDS>().0;
        let mut decoded = HashMap::new();
        let mut steps = Vec::new();
        for number in count - log.len()..count {
            let [general @ .., flags, ip, clock, fs_base, alone_since] =
                log[number % STEPS_MAX].map(u64::from_le_bytes);
            let instruction = *decoded.entry(ip).or_insert_with(|| decode(memory, ip));
            steps.push(Step { at: Moment { clock, ip }, thread, general, flags, fs_base, alone_since, instruction });
        }
        log::debug!("logged {count} steps of thread {thread} before clock {}", limit.clock);
        Ok(steps)
    }

    /// Reads `count` bytes, or as many as are mapped.
    pub fn read(&mut self, address: u64, count: usize) -> Result<Vec<u8>, EngineError> {
        let mut bytes = vec![0; count];
        let read = self.memory()?.read(address, &mut bytes);
        bytes.truncate(read);
        Ok(bytes)
    }

    /// The instruction at `address`, as its file has it.
    pub fn instruction_at(&mut self, address: u64) -> Result<Instruction, EngineError> {
        Ok(decode(self.memory()?, address))
    }

    /// The bytes of a vector or mask register of the running thread.
    pub fn vector(&mut self, register: iced_x86::Register) -> Result<Option<Vec<u8>>, EngineError> {
        let view = self.timeline.shared()?.turns()[self.stop()?.thread as usize].view.load(Relaxed);
        let memory = self.memory()?;
        Ok(memory.view_at(view).and_then(|view| crate::core_file::vectors::register(memory, view.vectors, register)))
    }

    /// The control and status register of SSE and AVX, of the running thread.
    pub fn mxcsr(&mut self) -> Result<Option<u32>, EngineError> {
        let vectors = self.running_thread()?.vectors;
        Ok(crate::core_file::vectors::mxcsr(self.memory()?, vectors))
    }

    /// The number of events that `thread` has completed.
    pub fn events(&self, thread: u32) -> Result<u64, EngineError> {
        Ok(self.timeline.shared()?.turns()[thread as usize].events.load(Relaxed))
    }

    /// Whether the process has had several threads.
    pub fn has_threads(&self) -> bool {
        self.timeline.replayer.recording().process(self.timeline.image).is_some_and(|it| it.threads.len() > 1)
    }

    /// The store buffers that the process has used last.
    pub fn store_buffers(&mut self) -> Result<Vec<relive_trace::control::debugger::store_buffer::Buffer>, EngineError> {
        let address = self.timeline.shared()?.control().gdb.store_buffers.load(Relaxed);
        Ok(self.memory()?.store_buffers(address))
    }

    /// The mappings of the halted process.
    pub fn mappings(&self) -> Result<Vec<Mapping>, EngineError> {
        maps::of(self.tid()?).map_err(EngineError::Memory)
    }

    /// The memory, the mappings and the threads of the halted process.
    pub fn halt(&mut self) -> Result<Halt, EngineError> {
        let shared = self.timeline.shared()?;
        let link = &shared.control().gdb;
        let stop = self.stop()?;
        let tid = self.tid()?;
        let mut mappings = self.mappings()?;
        let memory =
            Memory::with_mappings(&*self.timeline.shared()?, tid, mappings.clone()).map_err(EngineError::Memory)?;
        mappings.retain(halt::is_of_program);
        if self.unwinder.is_none() {
            self.unwinder = FileUnwinder::open(&self.timeline.replayer.runtime().library);
        }
        let unwinder = self.unwinder.as_ref().ok_or(EngineError::Unrepeatable)?;
        let [start, end] = link.runtime.each_ref().map(|word| word.load(Relaxed));
        let thread = |(index, slot): (u32, &relive_trace::control::TurnSlot)| {
            let view = memory.view_at(Some(slot.view.load(Relaxed)).filter(|&address| address != 0)?)?;
            let mut context = memory.words(view.context)?;
            let is_in_runtime = leave_runtime(&memory, &view, &mut context, &(start..end), unwinder)?;
            Some(Thread {
                index,
                context,
                fs_base: view.fs_base,
                vectors: if is_in_runtime { 0 } else { view.vectors },
            })
        };
        let mut threads: Vec<Thread> = (0..).zip(shared.turns()).filter_map(thread).collect();
        threads.sort_by_key(|thread| thread.index != stop.thread);
        let signal = if let Reason::Signal(number) = stop.reason { number } else { 0 };
        Ok(Halt {
            auxv: auxv::read(&memory, link.auxv.load(Relaxed)),
            memory,
            mappings,
            threads,
            signal,
            siginfo: link.siginfo.load(Relaxed),
            tid,
            runtime: start..end,
        })
    }

    /// Whether the process belongs to an MPI job.
    #[must_use]
    pub fn is_of_rank(&self) -> bool {
        self.timeline.replayer.recording().manifest.mpi.is_some()
    }

    /// Whether the deadline has passed.
    pub fn is_late(&self) -> bool {
        self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    /// The locks that `thread` holds.
    pub fn locks(&self, thread: u32) -> Result<Vec<Claim>, EngineError> {
        Ok(self.timeline.shared()?.control().locks.get().filter(|claim| claim.thread == thread).collect())
    }

    fn stop(&self) -> Result<Stop, EngineError> {
        self.timeline.now.stop().ok_or(EngineError::Unrepeatable)
    }

    /// The kernel's id of the running thread. The main thread may have exited.
    fn tid(&self) -> Result<u32, EngineError> {
        Ok(self.timeline.shared()?.turns()[self.stop()?.thread as usize].tid.load(Relaxed))
    }

    /// The memory of the halted process.
    pub fn memory(&mut self) -> Result<&Memory, EngineError> {
        let memory = match self.memory.take() {
            Some(memory) => memory,
            None => Memory::open(&*self.timeline.shared()?, self.tid()?).map_err(EngineError::Memory)?,
        };
        Ok(self.memory.insert(memory))
    }
}
