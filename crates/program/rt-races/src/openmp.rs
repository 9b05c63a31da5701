//! Follows a thread into OpenMP's runtime and out of it, and applies the edges of the constructs that it passes.
//!
//! A thread is either in the program or *inside* the runtime: in one of its hooked entry points, or a worker that has no
//! task. Inside, its accesses are dropped and its events order nothing, because the runtime's own locks and futexes
//! guarantee nothing to the program. It leaves when the entry point returns, or when the runtime calls the *body* of a
//! parallel region or of a task. [`relive_happens_before::openmp`] keeps the clocks.

mod arguments;
mod chunk_order;
mod chunks;
mod constructs;
mod functions;
mod private_memory;

use super::hooks::{Call, Requests};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
pub(crate) use chunk_order::{Direction, Running};
use chunks::Chunks;
pub(crate) use chunks::unreported_conflicts;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use functions::Abi;
use private_memory::PrivateMemory;
use relive_happens_before::openmp::{Member, OpenMp, Task, TaskStack};
use relive_happens_before::{Clock, Clocks, Line, THREADS_MAX};
use relive_rt::state::control;
use relive_sys::sync::lock::{Guard, Lock};
use relive_trace::control::flag;

pub(super) use functions::{Function, PREFIXES};

/// The number of tasks that can be concurrent with each other. Each widens the vector clocks by a word.
const TASK_SLOTS: u32 = 128;

/// True if OpenMP's edges come from its constructs. Otherwise the runtime is instrumented like the program.
pub(crate) fn follows_constructs() -> bool {
    control::has_flag(flag::OPENMP_CONSTRUCTS)
}

/// What the detector does on behalf of this module, for the calling thread.
pub(super) trait Analysis {
    fn clocks(&self) -> &Clocks;
    /// Submits the thread's accesses.
    fn flush(&self);
    /// Clears the history of a range.
    fn forget(&self, range: &Range<u64>);
    /// Notes for the report that the thread holds a lock, or no longer does.
    fn set_held(&self, key: u64, is_held: bool);
}

/// The OpenMP state of this process.
pub(super) struct Constructs {
    openmp: OpenMp,
    /// True once any thread has entered the runtime.
    is_used: AtomicBool,
    has_workers: AtomicBool,
    unknown_calls: AtomicU64,
    bodies: Lock<BTreeMap<u64, Body>>,
    threads: Box<[ThreadState]>,
}

/// A function of the program that the runtime calls.
#[derive(Clone, Copy, Debug)]
enum Body {
    Region(Abi),
    /// libgomp calls it once for each team of a league.
    Team,
    /// GCC's task gets a block of this size.
    GccTask(u64),
    /// Clang's task gets a block whose first word points to a second one. These are their sizes.
    ClangTask([u64; 2]),
}

#[derive(Default)]
struct ThreadState {
    is_inside: AtomicBool,
    /// The thread runs an allocator other than glibc's, which counts as inside too.
    is_in_allocator: AtomicBool,
    chunks: Lock<Chunks>,
    private: Lock<Option<PrivateMemory>>,
    calls: Lock<Calls>,
}

#[derive(Default)]
struct Calls {
    /// The calls that have not returned, innermost last.
    open: Vec<OpenCall>,
    tasks: TaskStack,
    /// True if the task that Clang's code has allocated last is final.
    allocated_final: bool,
    /// The stack pointer at its open call of `target`.
    target_stack: Option<u64>,
    /// True if the program has last asked for teams of one thread.
    wants_one_thread: bool,
}

struct OpenCall {
    call: Call,
    return_address: u64,
    callee: Callee,
}

enum Callee {
    /// An entry point, and the task that it creates.
    Runtime(Function, Option<Arc<Task>>),
    RegionBody,
    TeamBody,
    /// A task, and the blocks that the runtime has passed to it.
    TaskBody([Range<u64>; 2]),
}

/// A thread at a hook.
struct Step<'a, A> {
    constructs: &'a Constructs,
    analysis: &'a A,
    me: u32,
    calls: &'a mut Calls,
    requests: &'a mut Requests,
}

impl Constructs {
    /// Creates the state for `threads` threads. Tasks get clocks of their own only if `separates_tasks` is set.
    pub(super) fn new(threads: u32, separates_tasks: bool) -> Self {
        let slots = if separates_tasks { TASK_SLOTS } else { 0 };
        Self {
            openmp: OpenMp::new(threads..(threads + slots).min(THREADS_MAX)),
            is_used: AtomicBool::new(false),
            has_workers: AtomicBool::new(false),
            unknown_calls: AtomicU64::new(0),
            bodies: Lock::default(),
            threads: (0..threads).map(|_| ThreadState::default()).collect(),
        }
    }

    /// Resets the state in a fork child.
    pub(super) fn fork(&self) {
        self.openmp.reset();
        for thread in self.threads.iter().filter(|_| self.is_used()) {
            thread.is_inside.store(false, Relaxed);
            (*thread.private.lock(), *thread.calls.lock()) = Default::default();
        }
    }

    #[inline(always)]
    pub(super) fn is_used(&self) -> bool {
        self.is_used.load(Relaxed)
    }

    /// See [`OpenMp::has_tasks`].
    pub(super) fn has_tasks(&self) -> bool {
        self.openmp.has_tasks()
    }

    /// True if the thread is inside the runtime.
    #[inline(always)]
    pub(super) fn is_inside(&self, thread: u32) -> bool {
        self.is_in_allocator(thread) || self.threads[thread as usize].is_inside.load(Relaxed)
    }

    #[inline(always)]
    pub(super) fn is_in_allocator(&self, thread: u32) -> bool {
        self.threads[thread as usize].is_in_allocator.load(Relaxed)
    }

    pub(super) fn set_in_allocator(&self, thread: u32, is_inside: bool) {
        self.threads[thread as usize].is_in_allocator.store(is_inside, Relaxed);
    }

    /// The thread's share of its current loop or sections, once OpenMP is in use.
    #[inline(always)]
    pub(super) fn chunks(&self, thread: u32) -> Option<Guard<'_, Chunks>> {
        self.is_used().then(|| self.threads[thread as usize].chunks.lock())
    }

    /// Runs `operation`, which applies the edges of the object `key` for thread `me`, and tells that thread's chunks.
    pub(super) fn synchronise(
        &self,
        (me, analysis): (u32, &impl Analysis),
        key: u64,
        direction: Direction,
        operation: impl FnOnce(),
    ) {
        let (chunks, clocks) = (&self.threads[me as usize].chunks, analysis.clocks());
        let mut guard = chunks.lock();
        if !guard.is_comparing() {
            guard.depend_on_thread();
            drop(guard);
            return operation();
        }
        drop(guard);
        if direction.acquires || direction.releases {
            analysis.flush();
        }
        let has_news = direction.acquires && clocks.has_news(me, key);
        let before = clocks.with_current(me, Clock::epoch);
        operation();
        let after = clocks.with_current(me, Clock::epoch);
        chunks.lock().synchronised(key, direction, has_news || !direction.releases && before != after, [before, after]);
    }

    /// The number of calls of entry points whose meaning is unknown.
    pub(super) fn unknown_calls(&self) -> u64 {
        self.unknown_calls.load(Relaxed)
    }

    /// Notes that thread `me` creates `child`, which is a worker if the runtime does so.
    pub(super) fn created(&self, me: u32, child: u32) {
        self.has_workers.fetch_or(self.threads[me as usize].is_inside.load(Relaxed), Relaxed);
        self.threads[child as usize].is_inside.store(self.is_inside(me), Relaxed);
    }

    /// Notes that thread `me` has accessed these lines.
    pub(super) fn touched(&self, me: u32, lines: &[Line]) {
        if self.has_tasks()
            && let Some(private) = &mut *self.threads[me as usize].private.lock()
        {
            private.touch_lines(lines);
        }
    }

    /// Notes that the runtime has allocated a block. While libgomp creates a task, that may be the task's memory.
    pub(super) fn allocated(&self, me: u32, clocks: &Clocks, block: &Range<u64>) {
        let Calls { open, tasks, .. } = &mut *self.threads[me as usize].calls.lock();
        if let Some(Callee::Runtime(
            Function::Task(Abi::Gcc) | Function::Taskloop(Abi::Gcc) | Function::Target,
            Some(task),
        )) = open.last().map(|open| &open.callee)
        {
            Member { openmp: &self.openmp, clocks, thread: me, stack: tasks }.place_task(task, block.clone());
        }
    }

    /// Notes that a block is freed.
    pub(super) fn freed(&self, block: &Range<u64>) {
        self.openmp.free(block.start);
    }

    /// Handles a hook of thread `me`. `function` is the entry point that starts there. Returns false if the hook is
    /// nothing to OpenMP.
    pub(super) fn hook(
        &self,
        (me, analysis): (u32, &impl Analysis),
        call: &Call,
        function: Option<Function>,
        requests: &mut Requests,
    ) -> bool {
        let calls = &mut *self.threads[me as usize].calls.lock();
        let mut step = Step { constructs: self, analysis, me, calls, requests };
        let has_returned = step.close_calls(call);
        match (self.is_inside(me), function) {
            // Programs call this in their inner loops, and it accesses nothing.
            (false, Some(Function::OfThread)) if !self.has_tasks() => step.chunks().depend_on_thread(),
            (false, Some(function)) => step.enter(function, call),
            (true, None) if !has_returned => return step.begin_body(call),
            _ => return has_returned,
        }
        true
    }
}

impl<A: Analysis> Step<'_, A> {
    fn member(&mut self) -> Member<'_> {
        let (openmp, clocks) = (&self.constructs.openmp, self.analysis.clocks());
        Member { openmp, clocks, thread: self.me, stack: &mut self.calls.tasks }
    }

    fn chunks(&self) -> Guard<'_, Chunks> {
        self.constructs.threads[self.me as usize].chunks.lock()
    }

    fn set_inside(&self, is_inside: bool) {
        self.constructs.threads[self.me as usize].is_inside.store(is_inside, Relaxed);
    }

    fn open(&mut self, call: &Call, callee: Callee) {
        let return_address = call.return_address();
        self.requests.add(return_address);
        self.set_inside(matches!(callee, Callee::Runtime(..)));
        self.calls.open.push(OpenCall { call: *call, return_address, callee });
    }

    /// Ends the calls that return to `here`: more than one after a tail call. Returns true if there was any.
    fn close_calls(&mut self, here: &Call) -> bool {
        let count = self.calls.open.len();
        let returns = |open: &mut OpenCall| (open.return_address, open.call.stack + 8) == (here.ip, here.stack);
        while let Some(OpenCall { call, callee, .. }) = self.calls.open.pop_if(returns) {
            self.analysis.flush();
            self.set_inside(!matches!(callee, Callee::Runtime(..)));
            match callee {
                Callee::Runtime(function, _) => self.after(function, &call, here.result),
                Callee::RegionBody => {
                    *self.chunks() = Chunks::default();
                    self.member().end_implicit_task();
                }
                Callee::TeamBody => {}
                Callee::TaskBody(blocks) => {
                    self.switch_memory(&blocks, here.stack);
                    self.member().end_task();
                }
            }
        }
        self.calls.open.len() < count
    }

    fn enter(&mut self, function: Function, call: &Call) {
        self.constructs.is_used.store(true, Relaxed);
        self.analysis.flush();
        let created = self.before(function, call);
        self.open(call, Callee::Runtime(function, created));
    }

    /// Hooks a function that the runtime is going to call.
    fn expect_body(&mut self, function: u64, body: Body) {
        self.requests.add(function);
        self.constructs.bodies.lock().insert(function, body);
    }

    /// Leaves the runtime if `call` is that of a body. Returns false if not.
    fn begin_body(&mut self, call: &Call) -> bool {
        let Some(body) = self.constructs.bodies.lock().get(&call.ip).copied() else { return false };
        self.analysis.flush();
        let [first, second, third, ..] = call.arguments;
        let block = |start: u64, bytes: u64| start..start.saturating_add(bytes);
        let callee = match body {
            Body::Region(abi) => {
                // Without shared variables, Clang's third argument is not one.
                let mut arguments = [if abi == Abi::Gcc { first } else { third }, 0].into_iter();
                let has_begun = arguments.any(|argument| self.member().begin_implicit_task([call.ip, argument]));
                let is_shared = self.has_other_threads();
                *self.chunks() = if is_shared { Chunks::below(call.stack) } else { Chunks::default() };
                has_begun.then_some(Callee::RegionBody)
            }
            Body::Team => {
                self.chunks().advance(true);
                Some(Callee::TeamBody)
            }
            // An empty block lies at the very end of the task's memory, which begins with the runtime's own data.
            Body::GccTask(bytes) => self.begin_task(call, first.wrapping_sub(1), [block(first, bytes), 0..0]),
            Body::ClangTask([own, shared]) => {
                self.begin_task(call, second, [block(second, own), block(super::hooks::word_at(second), shared)])
            }
        };
        callee.map(|callee| self.open(call, callee)).is_some()
    }

    /// Whether the region that the thread begins is known to have other threads. A nested one seldom has.
    fn has_other_threads(&self) -> bool {
        match &self.calls.open[..] {
            [] => true,
            [OpenCall { callee: Callee::Runtime(Function::Parallel(abi), _), call, .. }] => {
                let is_alone = *abi == Abi::Gcc && call.arguments[2] as u32 == 1 || self.calls.wants_one_thread;
                !is_alone && self.constructs.has_workers.load(Relaxed)
            }
            _ => false,
        }
    }

    fn begin_task(&mut self, call: &Call, address: u64, blocks: [Range<u64>; 2]) -> Option<Callee> {
        let creating = match self.calls.open.last() {
            Some(OpenCall { callee: Callee::Runtime(_, task), .. }) => task.clone(),
            _ => None,
        };
        self.member().begin_task(call.ip, address, creating.as_ref()).then(|| {
            self.switch_memory(&blocks, call.stack + 8);
            Callee::TaskBody(blocks)
        })
    }

    /// Clears the history of the memory that changes hands when a task starts or ends: the task's `blocks`, and the
    /// thread's private memory, of which the stack is in use from `stack` up.
    fn switch_memory(&self, blocks: &[Range<u64>; 2], stack: u64) {
        let private = &self.constructs.threads[self.me as usize].private;
        let private = private.lock().get_or_insert_with(|| PrivateMemory::new(stack)).take(stack);
        private.iter().chain(blocks).filter(|range| !range.is_empty()).for_each(|range| self.analysis.forget(range));
    }
}
