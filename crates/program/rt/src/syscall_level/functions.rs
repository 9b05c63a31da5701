//! Observes the program's calls of pthread functions and of `malloc` during a replay, for the analyses.
//!
//! The recording knows nothing of these functions, so a mistake here spoils one report and no trace. A tool of the
//! translator asks [`is_hooked`] about each instruction, and calls [`hook`] before those that are: the entries that the
//! [`symbols`] name, and the addresses to which they return.
//!
//! A thread may be preempted anywhere inside a call. So a release is reported at the entry and an acquire at the return,
//! which keeps the holders of a lock apart. Only one thread runs at a time.

mod hand_overs;
mod layout;
mod mutexes;
mod operations;
mod past;
pub(crate) mod points;
mod static_libc;
mod streams;
mod symbols;
mod table;

use super::task::{Start, Task};
use super::{R8, RAX, RCX, RDI, RDX, RSI, RSP};
use crate::gate::operation::{Action, are_accesses_wanted, report_event};
use crate::state::object_clock::clocks_of_signals;
use crate::state::{control, level, thread, vfork_child};
use crate::tools::dbi;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Range;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};
use hand_overs::HandOver;
pub use hand_overs::environ_address;
use mutexes::Mutexes;
use relive_dbi::Context;
use relive_order::Kind;
use relive_sys::linux::constants::{MAP_ANONYMOUS, PROT_EXEC};
use relive_sys::linux::syscall::number::{MMAP, MUNMAP};
use relive_sys::sync::lock::Lock;
pub use static_libc::static_libc;
pub use symbols::is_libc_file;
use symbols::{Libc, Symbols};
use table::Function;

static IS_ON: AtomicBool = AtomicBool::new(false);
/// The process begins at a snapshot, or descends from one that does.
static IS_RESTORED: AtomicBool = AtomicBool::new(false);
/// The translator takes this lock under its own. So nothing is translated or flushed while it is held.
static STATE: Lock<State> = Lock::new(State {
    symbols: Symbols::NONE,
    returns: BTreeSet::new(),
    threads: BTreeMap::new(),
    handles: BTreeMap::new(),
    mutexes: Mutexes::NONE,
    streams: BTreeSet::new(),
    known_objects: BTreeSet::new(),
});

struct State {
    symbols: Symbols,
    /// The return addresses that are hooked, and the routines of `pthread_once`.
    returns: BTreeSet<u64>,
    /// By index.
    threads: BTreeMap<u32, Calls>,
    /// The index of the last thread that has had each thread pointer, which is its `pthread_t` in glibc and musl.
    handles: BTreeMap<u64, u32>,
    mutexes: Mutexes,
    /// The `FILE`s that have been used and not closed.
    streams: BTreeSet<u64>,
    /// The threads, and the objects that each has used since the first snapshot, where [`past`] needs to know.
    known_objects: BTreeSet<(u32, u64)>,
}

/// What a thread is in the middle of.
#[derive(Default)]
struct Calls {
    /// The innermost is last.
    open: Vec<Open>,
    /// The part of its stack that it is known to have used.
    stack: Range<u64>,
    /// It is still in the call of libc in which the snapshot has found it, and may return to one of these addresses.
    unknown_call: Option<mutexes::Frames>,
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
    /// It is a `pthread_once` whose routine had not ended.
    may_wait_for_routine: bool,
}

fn word_at(address: u64) -> u64 {
    // SAFETY: the callers name a word of the calling thread's stack that has held a return address.
    unsafe { (address as *const u64).read_unaligned() }
}

impl Call {
    fn arguments(&self) -> [u64; 5] {
        [RDI, RSI, RDX, RCX, R8].map(|register| self.entry.general[register])
    }

    /// Whether a thread with this stack pointer is still inside. `longjmp` or a cancellation may have left the call, and the
    /// next one has then replaced its return address.
    fn encloses(&self, stack: u64) -> bool {
        stack <= self.entry.general[RSP] && word_at(self.entry.general[RSP]) == self.returns_to
    }

    /// The address of the call instruction, at which a debugger can stop. For a rare encoding it is that of its last byte.
    fn instruction(&self) -> u64 {
        // SAFETY: these bytes are code, which does not begin with a call.
        let bytes = match unsafe { ((self.returns_to - 6) as *const [u8; 6]).read() } {
            [0xFF, 0x15, ..] => 6,
            [_, 0xE8, ..] => 5,
            [.., 0x41, 0xFF, 0xD0..=0xD7] => 3,
            [.., 0xFF, 0xD0..=0xD7] => 2,
            _ => 1,
        };
        self.returns_to - bytes
    }

    /// Runs `report` with the caller's registers as those of the program, which makes the call its place.
    fn at_caller(&self, report: impl FnOnce()) {
        let mut caller = Context { ip: self.instruction(), ..self.entry };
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
    IS_RESTORED.store(is_restored, Relaxed);
    let is_wanted = control::event_log_path().is_some() || control::has_gdb_server() || are_accesses_wanted();
    if !super::is_replay() && crate::scheduler::is_chaotic() {
        points::want();
    }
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
        let Some(Open::Call(call)) = calls.open.last() else { return false };
        (call.function.synchronises() && !call.may_wait_for_past || call.may_wait_for_routine) && call.encloses(stack)
    };
    is_on() && STATE.lock().threads.get(&thread::current().index.get()).is_some_and(is_open)
}

/// Called before a hooked instruction.
pub fn hook(context: &Context) {
    if vfork_child::is_child() {
        return;
    }
    let me = thread::current().index.get();
    if past::is_followed() {
        past::hook(context);
    }
    leave_calls(me, context, |_| true);
    let Some(call) = STATE.lock().enter(me, context) else { return };
    let routine = (call.function == Function::HandOver(HandOver::Once)).then_some(call.arguments()[1]);
    for hooked in [call.returns_to].into_iter().chain(routine) {
        let is_new = STATE.lock().returns.insert(hooked);
        if is_new {
            dbi::emulator().retranslate(hooked);
        }
    }
    call.at_caller(|| operations::enter(&call));
}

/// Called when a debugger halts the calling thread before an instruction. A call that returns there has ended.
pub(crate) fn halts(context: &Context) {
    if is_on() && !vfork_child::is_child() {
        let has_returned = |open: &Open| matches!(open, Open::Call(call) if call.returns_to == context.ip);
        leave_calls(thread::current().index.get(), context, has_returned);
    }
}

/// Closes the innermost calls that thread `me` has left in `context`, as long as they are `wanted`.
fn leave_calls(me: u32, context: &Context, wanted: impl Fn(&Open) -> bool) {
    let stack = context.general[RSP];
    loop {
        let left =
            STATE.lock().threads.entry(me).or_default().open.pop_if(|open| wanted(open) && !open.encloses(stack));
        match left {
            Some(Open::Call(call)) => {
                let has_returned = context.ip == call.returns_to && stack == call.entry.general[RSP] + 8;
                call.at_caller(|| operations::leave(&call, has_returned.then_some(context.general[RAX])));
            }
            Some(Open::Handler(_)) => {}
            None => return,
        }
    }
}

impl State {
    /// Whether libc itself has made the call that returns there. It calls the program's functions through a register, and
    /// those may end with a jump into libc.
    fn is_call_of_libc(&self, returns_to: u64) -> bool {
        // SAFETY: these bytes are libc's code, which does not begin with a call.
        let call = || unsafe { ((returns_to - 6) as *const [u8; 2]).read() };
        self.symbols.is_in_libc(returns_to) && matches!(call(), [_, 0xE8] | [0xFF, 0x15])
    }

    /// The function that thread `me` enters in `context`, and the registers with its arguments.
    fn entered(&self, me: u32, context: &Context) -> Option<(Function, Libc, Context)> {
        let outer = if let Some(Open::Call(call)) = self.threads.get(&me)?.open.last() { Some(call) } else { None };
        let outer_function = outer.map(|call| call.function);
        if let Some(once) = outer.filter(|call| call.function == Function::HandOver(HandOver::Once))
            && once.arguments()[1] == context.ip
        {
            let mut entry = *context;
            entry.general[RDI] = once.entry.general[RDI];
            return Some((Function::HandOver(HandOver::OnceRoutine), once.libc, entry));
        }
        let (function, libc) = self.symbols.entry_at(context.ip)?;
        let is_of_libc = || self.is_call_of_libc(word_at(context.general[RSP]));
        let function = match (function, outer_function) {
            (Function::HandOver(HandOver::Unwinds), _) => function,
            (
                Function::Acquire(kind @ Kind::Lock, _) | Function::Release(kind @ Kind::Unlock),
                Some(Function::HandOver(HandOver::Loads)),
            ) if is_of_libc() => Function::HandOver(HandOver::LoaderLock(kind)),
            // What a function of pthreads or an allocator calls is a part of it.
            (_, Some(outer)) if !matches!(outer, Function::HandOver(_)) => return None,
            // The locks that libc takes for itself are not the program's.
            _ if (function.synchronises() || function == Function::HandOver(HandOver::Once)) && is_of_libc() => {
                return None;
            }
            _ => function,
        };
        Some((function, libc, *context))
    }

    /// Opens the call that thread `me` begins in `context`, if it does.
    fn enter(&mut self, me: u32, context: &Context) -> Option<Call> {
        let (function, libc, entry) = self.entered(me, context)?;
        let (calls, stack) = (self.threads.get_mut(&me)?, context.general[RSP]);
        calls.stack.start = calls.stack.start.min(stack);
        let returns_to = word_at(stack);
        let joined = self.handles.get(&context.general[RDI]).copied().filter(|_| matches!(function, Function::Join(_)));
        let may_wait_for_past = IS_RESTORED.load(Relaxed)
            && match function {
                Function::Acquire(Kind::Lock, _) => !self.mutexes.is_known(context.general[RDI]),
                Function::Acquire(kind, _) => kind != Kind::SemWait,
                Function::BarrierWait | Function::Release(_) => true,
                _ => false,
            };
        let may_wait_for_routine =
            function == Function::HandOver(HandOver::Once) && !hand_overs::is_once_done(context.general[RDI]);
        let call = Call { function, libc, entry, returns_to, joined, may_wait_for_past, may_wait_for_routine };
        if !matches!(function, Function::HandOver(function) if !function.is_followed()) {
            calls.open.push(Open::Call(call));
        }
        Some(call)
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
    if matches!(task.start.get(), Start::Restored(_)) {
        past::thread_resumes(&registers);
    }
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
        past::run_ends();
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

/// Calls `visit` with each stream that the calling thread is in the middle of using.
fn each_open_stream(visit: impl Fn(streams::Stream)) {
    let mut open = Vec::new();
    with_calls(|calls| {
        open.extend(calls.open.iter().filter_map(|open| match open {
            Open::Call(call @ Call { function: Function::HandOver(function), .. }) => Some((*function, *call)),
            _ => None,
        }));
    });
    open.iter().filter_map(|(function, call)| function.stream(call)).for_each(visit);
}

/// Whether the calling thread is inside a function that flushes streams under their locks.
pub(super) fn is_in_stream() -> bool {
    let flushes = |open: &Open| {
        matches!(open, Open::Call(Call { function: Function::HandOver(HandOver::Stream(..) | HandOver::Exits), .. }))
    };
    let mut is_inside = false;
    with_calls(|calls| is_inside = calls.open.iter().any(flushes));
    is_inside
}

/// Called when the calling thread's run ends. What it has left must be released before another thread can see that.
pub(crate) fn run_ends() {
    if let Some(context) = level::program_registers().filter(|_| are_accesses_wanted() && !vfork_child::is_child()) {
        let is_hand_over = |open: &Open| matches!(open, Open::Call(Call { function: Function::HandOver(_), .. }));
        leave_calls(thread::current().index.get(), &context, is_hand_over);
        each_open_stream(streams::Stream::unlock);
        past::run_ends();
    }
}

/// Called when its next run begins.
pub(crate) fn run_begins() {
    if are_accesses_wanted() {
        if past::is_followed() {
            past::run_begins();
        }
        each_open_stream(streams::Stream::lock);
    }
}

/// Whether the calling thread's system call is the program's own, and not one that libc makes for itself.
pub(super) fn is_raw_call() -> bool {
    level::program_registers().is_some_and(|context| STATE.lock().symbols.is_raw_call(context.ip))
}

/// Whether the process has musl, if it has a libc.
pub(crate) fn has_musl() -> bool {
    level::is_syscall_level() && !STATE.lock().symbols.has_glibc()
}

/// Whether `ip` is in the dynamic loader.
pub(crate) fn is_in_loader(ip: u64) -> bool {
    is_on() && STATE.lock().symbols.is_in_loader(ip)
}

/// Whether both addresses are in the code of one file.
pub(crate) fn are_in_one_file(one: u64, other: u64) -> bool {
    STATE.lock().symbols.are_in_one_file(one, other)
}

/// The addresses of those functions of libc that have these `names`. The dynamic loader must have relocated it.
pub fn of_libc<'a>(names: &BTreeSet<&'a [u8]>) -> Vec<(&'a [u8], u64)> {
    STATE.lock().symbols.of_libc(names)
}

/// The addresses of all its functions whose names are `wanted`.
pub fn all_of_libc(wanted: impl Fn(&[u8]) -> bool) -> Vec<u64> {
    STATE.lock().symbols.all_of_libc(wanted)
}

/// Called when the handler of `signal` is about to start in `context`. Another thread may have sent it, unless it `is_fault`.
pub(super) fn handler_starts(context: &Context, signal: u32, is_fault: bool) {
    if !is_fault {
        report_event(Kind::Deliver, &clocks_of_signals(), false);
    }
    Action::StartsHandler(signal).report();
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
    if !is_on() && !points::are_wanted() || !matches!(number, MMAP | MUNMAP) || result < 0 {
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
