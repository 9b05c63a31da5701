//! Observes the program's calls of pthread functions and of `malloc` during a replay, for the analyses.
//!
//! The recording knows nothing of these functions, so a mistake here spoils one report and no trace. A tool of the
//! translator asks [`is_hooked`] about each instruction, and calls [`hook`] before those that are: the entries that the
//! [`symbols`] name, and the addresses to which they return.
//!
//! A thread may be preempted anywhere inside a call. So a release is reported at the entry and an acquire at the return,
//! which keeps the holders of a lock apart. Only one thread runs at a time.

mod layout;
mod mutexes;
mod operations;
mod symbols;
mod table;

use super::task::Task;
use super::{RAX, RCX, RDI, RDX, RSI, RSP};
use crate::gate::operation::Action;
use crate::state::{control, level, thread, vfork_child};
use crate::tools::dbi;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use mutexes::Mutexes;
use relive_dbi::Context;
use relive_order::Kind;
use relive_sys::linux::constants::{MAP_ANONYMOUS, PROT_EXEC};
use relive_sys::linux::syscall::number::{MMAP, MUNMAP};
use relive_sys::sync::lock::Lock;
use symbols::{Libc, Symbols};
use table::Function;

static IS_ON: AtomicBool = AtomicBool::new(false);
/// The translator takes this lock under its own. So nothing is translated or flushed while it is held.
static STATE: Lock<State> = Lock::new(State {
    symbols: Symbols::NONE,
    returns: BTreeSet::new(),
    threads: BTreeMap::new(),
    handles: BTreeMap::new(),
    mutexes: Mutexes::NONE,
    is_restored: false,
});

struct State {
    symbols: Symbols,
    /// The return addresses that are hooked.
    returns: BTreeSet<u64>,
    /// By index.
    threads: BTreeMap<u32, Calls>,
    /// The index of the last thread that has had each thread pointer, which is its `pthread_t` in glibc and musl.
    handles: BTreeMap<u64, u32>,
    mutexes: Mutexes,
    /// The process begins at a snapshot, or descends from one that does.
    is_restored: bool,
}

/// What a thread is in the middle of.
#[derive(Default)]
struct Calls {
    /// The innermost is last.
    open: Vec<Open>,
    /// The part of its stack that it is known to have used.
    stack: Range<u64>,
}

enum Open {
    Call(Call),
    /// A signal handler, with the stack pointer at its start.
    Handler(u64),
}

/// A call that has not returned.
#[derive(Clone, Copy)]
struct Call {
    function: Function,
    libc: Libc,
    /// The registers at its entry.
    entry: Context,
    returns_to: u64,
    /// The thread that it joins.
    joined: Option<u32>,
    /// It may wait for what has happened before the snapshot at which the process begins. Only its futex calls show that.
    may_wait_for_past: bool,
}

fn word_at(address: u64) -> u64 {
    // SAFETY: the callers name a word of the calling thread's stack that has held a return address.
    unsafe { (address as *const u64).read_unaligned() }
}

impl Call {
    fn arguments(&self) -> [u64; 4] {
        [RDI, RSI, RDX, RCX].map(|register| self.entry.general[register])
    }

    /// Whether a thread with this stack pointer is still inside. `longjmp` or a cancellation may have left the call, and the
    /// next one has then replaced its return address.
    fn encloses(&self, stack: u64) -> bool {
        stack <= self.entry.general[RSP] && word_at(self.entry.general[RSP]) == self.returns_to
    }

    /// Runs `report` with the caller's registers as those of the program, which makes the call its place.
    fn at_caller(&self, report: impl FnOnce()) {
        let mut caller = Context { ip: self.returns_to - 1, ..self.entry };
        caller.general[RSP] += size_of::<u64>() as u64;
        level::with_program_registers(caller, report);
    }
}

impl Open {
    fn encloses(&self, stack: u64) -> bool {
        /// A handler's stack may be an alternate one, far from the thread's.
        const HANDLER_BYTES_MAX: u64 = 1 << 20;
        match self {
            Self::Call(call) => call.encloses(stack),
            Self::Handler(start) => start.wrapping_sub(stack) < HANDLER_BYTES_MAX,
        }
    }
}

/// Decides whether this process observes calls. It does if a log, a debugger or the race detector wants them.
pub(super) fn start(is_restored: bool) {
    STATE.lock().is_restored = is_restored;
    let is_wanted = control::event_log_path().is_some() || control::has_gdb_server();
    IS_ON.store(super::is_replay() && is_wanted, Relaxed);
}

/// Whether calls are observed.
#[inline]
pub fn is_on() -> bool {
    IS_ON.load(Relaxed)
}

/// Whether the instruction at `ip` is hooked. Called when it is translated.
pub fn is_hooked(ip: u64) -> bool {
    has_hooks(&(ip..ip + 1))
}

/// Whether any instruction of `block` is.
pub(crate) fn has_hooks(block: &Range<u64>) -> bool {
    is_on() && {
        let mut state = STATE.lock();
        state.symbols.has_entry_in(block) || state.returns.range(block.clone()).next().is_some()
    }
}

/// Whether the calling thread is inside an observed call, whose system calls are then a part of its operation.
pub fn is_inside() -> bool {
    let is_open = |calls: &Calls| {
        let stack = level::program_registers().map_or(0, |registers| registers.general[RSP]);
        matches!(calls.open.last(), Some(Open::Call(call)) if call.function.synchronises() && !call.may_wait_for_past && call.encloses(stack))
    };
    is_on() && STATE.lock().threads.get(&thread::current().index.get()).is_some_and(is_open)
}

/// Called before a hooked instruction.
pub fn hook(context: &Context) {
    if vfork_child::is_child() {
        return;
    }
    let (me, stack) = (thread::current().index.get(), context.general[RSP]);
    loop {
        let left = STATE.lock().threads.entry(me).or_default().open.pop_if(|open| !open.encloses(stack));
        match left {
            Some(Open::Call(call)) => {
                let has_returned = context.ip == call.returns_to && stack == call.entry.general[RSP] + 8;
                call.at_caller(|| operations::leave(&call, has_returned.then_some(context.general[RAX])));
            }
            Some(Open::Handler(_)) => {}
            None => break,
        }
    }
    let Some((call, is_new_return)) = STATE.lock().enter(me, context) else { return };
    if is_new_return {
        dbi::emulator().retranslate(call.returns_to);
    }
    call.at_caller(|| operations::enter(&call));
}

impl State {
    /// Opens the call that thread `me` begins in `context`, if it does. Also returns whether its return is newly hooked.
    fn enter(&mut self, me: u32, context: &Context) -> Option<(Call, bool)> {
        let (function, libc) = self.symbols.entry_at(context.ip)?;
        let (calls, stack) = (self.threads.get_mut(&me)?, context.general[RSP]);
        calls.stack.start = calls.stack.start.min(stack);
        let returns_to = word_at(stack);
        // What one observed function calls is a part of it. The locks that libc takes for itself are not the program's.
        if matches!(calls.open.last(), Some(Open::Call(_)))
            || function.synchronises() && self.symbols.is_in_libc(returns_to)
        {
            return None;
        }
        let joined = self.handles.get(&context.general[RDI]).copied().filter(|_| matches!(function, Function::Join(_)));
        let may_wait_for_past = self.is_restored
            && match function {
                Function::Acquire(Kind::Lock, _) => !self.mutexes.is_known(context.general[RDI]),
                Function::Acquire(kind, _) => kind != Kind::SemWait,
                Function::BarrierWait | Function::Release(_) => true,
                _ => false,
            };
        let call = Call { function, libc, entry: *context, returns_to, joined, may_wait_for_past };
        calls.open.push(Open::Call(call));
        Some((call, self.returns.insert(returns_to)))
    }
}

fn with_calls(change: impl FnOnce(&mut Calls)) {
    if is_on() && !vfork_child::is_child() {
        change(STATE.lock().threads.entry(thread::current().index.get()).or_default());
    }
}

/// Called when a thread starts, or goes on from a snapshot.
pub(super) fn thread_starts(task: &Task) {
    let Some(registers) = level::program_registers().filter(|_| is_on()) else { return };
    with_calls(|calls| calls.stack = registers.general[RSP]..registers.general[RSP]);
    has_thread_pointer(task);
    let is_blind = {
        let mut state = STATE.lock();
        state.threads.len() > 1 && !state.symbols.has_pthread()
    };
    if is_blind {
        Action::HidesLocks.report();
    }
}

/// Called when `task` has got its thread pointer, by which others will join it.
pub(super) fn has_thread_pointer(task: &Task) {
    if is_on() {
        STATE.lock().handles.insert(task.block.program_fs.get(), task.thread().index.get());
    }
}

/// Called when the calling thread ends. Another one may get its stack.
pub(super) fn thread_ends() {
    if is_on() {
        let mut state = STATE.lock();
        let stack = state.threads.remove(&thread::current().index.get()).map_or(0..0, |calls| calls.stack);
        state.mutexes.forget(&stack);
    }
}

/// Called in the child of a `fork`, whose only thread had the index `parent`.
pub(super) fn forked(parent: u32) {
    if is_on() {
        let mut state = STATE.lock();
        let calls = state.threads.remove(&parent).unwrap_or_default();
        state.threads = [(thread::current().index.get(), calls)].into();
    }
}

/// Called when a signal handler is about to start in `context`.
pub(super) fn handler_starts(context: &Context) {
    with_calls(|calls| calls.open.push(Open::Handler(context.general[RSP])));
}

/// Called at `rt_sigreturn`.
pub(super) fn handler_returns() {
    with_calls(|calls| {
        let handler = calls.open.iter().rposition(|open| matches!(open, Open::Handler(_)));
        calls.open.truncate(handler.unwrap_or(usize::MAX));
    });
}

/// Called after a system call that has changed mappings.
pub(super) fn remapped(number: usize, &[address, length, protection, flags, ..]: &[usize; 6], result: isize) {
    if !is_on() || !matches!(number, MMAP | MUNMAP) || result < 0 {
        return;
    }
    let start = if number == MMAP { result as u64 } else { address as u64 };
    let (mut state, range) = (STATE.lock(), start..start + length as u64);
    state.mutexes.forget(&range);
    state.symbols.forget(&range);
    if number == MMAP && protection & PROT_EXEC != 0 && flags & MAP_ANONYMOUS == 0 {
        state.symbols.expect_new_file();
    }
}
