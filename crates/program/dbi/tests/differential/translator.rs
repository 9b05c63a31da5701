//! Runs a program under translation, and notes its faults, its stops and the states that interruptions recover.
//!
//! An engine serves many programs, so its small cache fills up, and each program runs where others were flushed.

use crate::operands::RSP;
use crate::oracle::Oracle;
use crate::program::Program;
use crate::random::Random;
use crate::runner::{Driver, Frame, Outcome, Signal, run};
use crate::sandbox::{Bank, EXECUTABLE, SLOTS, WRITABLE, map, slot_number};
use crate::scheduler::{Counting, Order, RandomHost, Script};
use relive_dbi::{
    AREA_BYTES, BUDGET_MAX, Context, Engine, Error, Memory, Progress, STACK_BYTES, Thread, Tool, data_bytes,
};
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};

/// The smallest cache that an engine accepts.
const CACHE_BYTES: usize = 256 << 10;
/// An interrupted run ends if it takes more than this many instructions for each native one.
const GROWTH_MAX: usize = 200;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Setup {
    /// The bank that 32-bit displacements reach from the cache, if any.
    pub(crate) near: Option<Bank>,
    /// Each slot whose number is a multiple of this is self-checking, and is not flushed for a new program.
    pub(crate) watches: Option<u64>,
    pub(crate) counting: Counting,
    /// Whether the scheduler also orders steps, and has points.
    pub(crate) steps: bool,
}

impl Setup {
    pub(crate) fn is_watched(self, address: u64) -> bool {
        self.watches.is_some_and(|step| slot_number(address).is_multiple_of(step))
    }
}

fn all_slots() -> impl Iterator<Item = Range<u64>> {
    Bank::ALL.into_iter().flat_map(|bank| (0..SLOTS).map(move |number| bank.slot(number)))
}

/// What happens to a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Disturbance {
    /// The scheduler gives small budgets.
    pub(crate) stops: bool,
    /// The trap flag interrupts each instruction in the cache.
    pub(crate) interrupts: bool,
}

/// The program's state as the translator reports it.
pub(crate) struct Recovered {
    pub(crate) frame: Frame,
    pub(crate) ticks: u64,
    /// The address of the interrupted instruction, if the translator knows nothing about it.
    pub(crate) unknown: Option<u64>,
}

pub(crate) struct Observed {
    pub(crate) faults: Vec<(Signal, Recovered)>,
    pub(crate) interruptions: Vec<Recovered>,
    pub(crate) script: Script,
    pub(crate) lost: Vec<(u64, Error)>,
    pub(crate) outcome: Outcome,
}

pub(crate) struct Translator<T: 'static> {
    pub(crate) setup: Setup,
    pub(crate) engine: &'static Engine<RandomHost, T>,
    cache: NonNull<u8>,
    area: NonNull<u8>,
}

impl<T: Tool> Translator<T> {
    pub(crate) fn new(setup: Setup, tool: T) -> Self {
        const FAR: u64 = 0x3000_0000_0000;
        static OFFSET: AtomicU64 = AtomicU64::new(1 << 24);
        let address = setup.near.map_or(FAR, |bank| bank.0) + OFFSET.fetch_add(CACHE_BYTES as u64, Ordering::Relaxed);
        let cache = map(address, CACHE_BYTES, EXECUTABLE);
        let data_bytes = data_bytes(CACHE_BYTES);
        let memory = Memory { code: cache, code_bytes: CACHE_BYTES, data: map(0, data_bytes, WRITABLE), data_bytes };
        let host = RandomHost {
            counting: setup.counting,
            steps: setup.steps,
            script: Mutex::default(),
            flush: OnceLock::new(),
            lost: Mutex::default(),
        };
        // SAFETY: the memory was just mapped for it.
        let engine: &'static _ = Box::leak(Box::new(unsafe { Engine::new(memory, host, tool) }.expect("an engine")));
        engine.host().flush.get_or_init(|| Box::new(|range| _ = engine.flush(range)));
        for slot in all_slots().filter(|slot| setup.is_watched(slot.start)) {
            engine.watch(&slot);
        }
        Self { setup, engine, cache, area: map(0, AREA_BYTES, WRITABLE) }
    }

    /// Announces that the sandbox has a new program.
    pub(crate) fn load(&self, program: &Program<'_>) {
        for slot in all_slots() {
            if !self.setup.is_watched(slot.start) && program.code.iter().any(|function| slot.contains(&function.start))
            {
                self.engine.flush(&slot);
            }
        }
    }

    pub(crate) fn run(&self, program: &Program<'_>, oracle: &Oracle, disturbance: Disturbance, seed: u64) -> Observed {
        // SAFETY: the area belongs to this translator, whose tools reserve nothing, and no thread is attached.
        let thread = unsafe {
            self.area.write_bytes(0, AREA_BYTES);
            Thread::attach(self.engine, self.area).expect("a thread")
        };
        let mut random = Random(seed);
        let budget = if disturbance.stops { random.below(4) } else { BUDGET_MAX.into() };
        crate::scheduler::start_long_countdown(progress());
        progress().allow(budget);
        let host = self.engine.host();
        *host.script.lock().unwrap() =
            Script { random, code: program.code.clone(), orders: vec![Order::Run(budget)], stops: Vec::new() };
        let mut watcher = Watcher {
            translator: self,
            program,
            oracle,
            disturbance,
            is_cache_closed: false,
            faults: Vec::new(),
            interruptions: Vec::new(),
        };
        let outcome = run(program, &mut watcher);
        watcher.close_cache(false);
        drop(thread);
        Observed {
            faults: watcher.faults,
            interruptions: watcher.interruptions,
            script: std::mem::take(&mut host.script.lock().unwrap()),
            lost: std::mem::take(&mut host.lost.lock().unwrap()),
            outcome,
        }
    }
}

fn progress() -> &'static Progress {
    // SAFETY: this is called only during a run, when the thread is attached and outside the cache.
    unsafe { Progress::current() }
}

struct Watcher<'a, T: 'static> {
    translator: &'a Translator<T>,
    program: &'a Program<'a>,
    oracle: &'a Oracle,
    disturbance: Disturbance,
    /// The dispatcher runs without the trap flag. Meanwhile the cache is not executable, so that its return is noticed.
    is_cache_closed: bool,
    faults: Vec<(Signal, Recovered)>,
    interruptions: Vec<Recovered>,
}

impl<T: Tool> Watcher<'_, T> {
    fn close_cache(&mut self, is_closed: bool) {
        if std::mem::replace(&mut self.is_cache_closed, is_closed) != is_closed {
            let protection = if is_closed { WRITABLE } else { EXECUTABLE };
            // SAFETY: the mapping belongs to the translator, and only its execution is affected.
            assert_eq!(unsafe { libc::mprotect(self.translator.cache.as_ptr().cast(), CACHE_BYTES, protection) }, 0);
        }
    }

    fn recover(&self, frame: &Frame) -> Recovered {
        let mut recovered = *frame;
        // SAFETY: the handler runs on the attached thread.
        let is_known = unsafe { self.translator.engine.recover(&mut recovered.context) };
        Recovered { frame: recovered, ticks: progress().ticks(), unknown: (!is_known).then_some(frame.context.ip) }
    }

    fn with_trap_flag(&self, context: Context) -> Context {
        let flag = if self.disturbance.interrupts { Context::TRAP_FLAG } else { 0 };
        Context { flags: context.flags | flag, ..context }
    }

    /// Returns to the landing under translation, as native code would.
    fn enter(&self, next: &Context) -> Context {
        let mut context = Context { ip: self.translator.engine.resume(), ..self.program.land(next) };
        context.general[usize::from(RSP)] = self.program.landing.frame;
        self.with_trap_flag(context)
    }

    /// Notes the state that a signal handler would see here, and lets the thread go on in the cache.
    fn interrupt(&mut self, frame: &Frame) -> Option<Context> {
        let engine = self.translator.engine;
        // `recover` completes a pending tick, which the thread is going to make itself. So its changes are undone.
        let area = NonNull::slice_from_raw_parts(self.translator.area, AREA_BYTES - STACK_BYTES);
        // SAFETY: the area belongs to this thread, which does not use it meanwhile.
        let saved = unsafe { area.as_ref() }.to_vec();
        let recovered = self.recover(frame);
        // SAFETY: as above.
        unsafe { self.translator.area.as_ptr().copy_from_nonoverlapping(saved.as_ptr(), saved.len()) };
        // Until its `ret` is done, the thread counts as being in the native code that returns.
        if recovered.unknown.is_some() || recovered.frame.context.ip != engine.resume() {
            self.interruptions.push(recovered);
        }
        // Another thread could flush at any moment, even the block that this one is in.
        let mut script = engine.host().script.lock().unwrap();
        if self.disturbance.stops && script.random.one_in(256) {
            engine.flush(&script.range_to_flush());
        }
        (self.interruptions.len() < GROWTH_MAX * self.oracle.steps.len()).then(|| self.with_trap_flag(frame.context))
    }

    fn fault(&mut self, mut signal: Signal, frame: &Frame) -> Option<Context> {
        let recovered = self.recover(frame);
        let ip = recovered.frame.context.ip;
        if signal.address == frame.context.ip {
            signal.address = ip;
        }
        let native = &self.oracle.faults[self.faults.len()];
        self.faults.push((signal, recovered));
        if ip != native.frame.context.ip || ip == self.program.end {
            return None;
        }
        // Skipping the instruction revives the dead registers that it would have written, so they get native values.
        Some(self.enter(&Context { ip: self.oracle.steps[native.step].instruction.next_ip(), ..native.frame.context }))
    }
}

impl<T: Tool> Driver for Watcher<'_, T> {
    fn start(&mut self, _frame: &Frame) -> Context {
        self.enter(&self.program.start)
    }

    fn signal(&mut self, signal: Signal, frame: &Frame) -> Option<Context> {
        let is_in_cache = self.translator.engine.contains(frame.context.ip);
        if is_in_cache && (self.is_cache_closed || signal.is_step()) {
            self.close_cache(false);
            return self.interrupt(frame);
        }
        if signal.is_step() {
            self.close_cache(true);
            return Some(frame.context);
        }
        self.fault(signal, frame)
    }
}
