//! Orders the OpenMP threads of a rank in an order trace, and leaves them parallel.
//!
//! As the ATHAPASCAN-0 report does with its library (section 3), relive works at the interface of the OpenMP runtime and
//! ignores how that waits. An *operation* is a call of the runtime or an atomic instruction, made in a team of several
//! threads. [`order`] logs which operations competed, and [`constructs`] says what each call competes for.
//!
//! A derived trace has the runtime's insides too, and is therefore recorded at the serial level.

mod constructs;
mod functions;
mod order;
pub(super) mod unordered;

use super::instructions::Pending;
use super::{
    Role, divergence, holds_order, interpose, known_state, orders_all_atomics, per_thread, records_order, role,
};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use core::cell::{Cell, OnceCell};
use core::ffi::CStr;
use core::ops::Range;
use core::sync::atomic::{AtomicPtr, AtomicUsize, Ordering};
use functions::Function;
use relive_patch::rewrite::saved_regs::SavedRegisters;
use relive_rt::scheduler;
use relive_rt::state::thread;
use relive_rt_eventlog as event_log;
use relive_sys::image::loaded::{Module, Symbol};
use relive_sys::image::real_symbol::next_default_symbol;
use relive_sys::interpose::wrappers::{self, Frame};
use relive_trace::control::rank::unseen;

const RUNTIMES: [&[u8]; 6] = [b"libgomp.so", b"libgomp-", b"libomp.so", b"libomp-", b"libomp5", b"libiomp5"];

/// A thread's OpenMP state.
#[derive(Debug, Default)]
pub(super) struct State {
    member: Cell<constructs::Member>,
    order: OnceCell<Box<order::Order>>,
}

/// A loaded OpenMP runtime, with the functions that relive calls or names.
#[derive(Debug)]
struct Runtime {
    is_llvm: bool,
    team_size: usize,
    single_start: usize,
    ordered_start: usize,
    critical_start: usize,
    atomic_start: usize,
    /// The wrappers that stand for the body of a parallel region, for gcc's code and for clang's.
    bodies: [AtomicUsize; 2],
}

/// What a wrapper stands for.
#[derive(Debug)]
struct Binding {
    function: Function,
    real: usize,
    runtime: &'static Runtime,
}

static BINDINGS: [AtomicPtr<Binding>; wrappers::COUNT] = [const { AtomicPtr::new(core::ptr::null_mut()) }; _];
static BOUND: AtomicUsize = AtomicUsize::new(0);
/// The start and the end of LLVM's runtime, which refuses to be loaded twice.
static LLVM: [AtomicUsize; 2] = [const { AtomicUsize::new(0) }; 2];

fn bind(binding: Binding) -> usize {
    let number = BOUND.fetch_add(1, Ordering::Relaxed);
    let Some(slot) = BINDINGS.get(number) else {
        divergence::give_up(format_args!("the program has loaded too many OpenMP runtimes; record with --level serial"))
    };
    slot.store(Box::into_raw(Box::new(binding)), Ordering::Release);
    wrappers::address(number)
}

unsafe extern "C" fn dispatch(frame: *mut Frame) -> usize {
    // SAFETY: a wrapper's address is handed out only after its binding is stored, and bindings are never freed.
    unsafe { constructs::next_function(&*BINDINGS[(*frame).number].load(Ordering::Acquire), &mut *frame) }
}

pub(super) fn is_runtime(name: &[u8]) -> bool {
    RUNTIMES.iter().any(|prefix| name.starts_with(prefix))
}

/// What a module may have to do with `omp atomic`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Atomics {
    Nothing,
    /// Only its atomic instructions are ordered.
    Instructions,
    /// The plain moves of its constructs are ordered too.
    Constructs,
}

/// Says what is ordered in `module`, which has just been loaded.
pub(super) fn atomics_of(module: &Module) -> Atomics {
    // clang leaves wide types to libatomic.
    if module.name().starts_with(b"libatomic.so") {
        return Atomics::Instructions;
    }
    let uses_runtime = module.needed().any(is_runtime);
    if !orders_all_atomics() {
        return if uses_runtime { Atomics::Instructions } else { Atomics::Nothing };
    }
    // `omp atomic` calls no function, so the linker may have dropped the module's dependency on the runtime.
    if uses_runtime || has_runtime() && may_be_users(module) { Atomics::Constructs } else { Atomics::Nothing }
}

/// Whether an OpenMP runtime has been intercepted.
pub(super) fn has_runtime() -> bool {
    BOUND.load(Ordering::Relaxed) != 0
}

/// Whether `module` is neither a part of the system, nor a language's runtime, nor an allocator. How many atomic
/// instructions those run depends on timing, which would shift the positions of the program's own.
fn may_be_users(module: &Module) -> bool {
    const SYSTEM: [&[u8]; 3] = [b"/lib", b"/usr/lib", b"linux-vdso"];
    !SYSTEM.iter().any(|prefix| module.path.to_bytes().starts_with(prefix))
        && !interpose::is_shared_with_programs(module)
        && module.find(b"malloc").is_none()
}

/// Called when `fresh` has brought the first runtime. Its libraries that were loaded earlier may be running by now.
pub(super) fn note_early_libraries(fresh: &[Module], all: &[Module]) {
    let is_needed = |module: &Module| fresh.iter().any(|user| user.needed().any(|name| name == module.name()));
    let is_early = |module: &Module| fresh.iter().all(|other| other.range() != module.range());
    let is_missed = |it: &&Module| is_early(it) && is_needed(it) && may_be_users(it) && interpose::is_of_program(it);
    for module in all.iter().filter(is_missed) {
        unordered::atomics_of(module.path.to_bytes(), unseen::LOADED_EARLY);
    }
}

/// Whether `pc` lies in LLVM's runtime, which reads clocks for its own waits and needs the real process id.
pub(super) fn is_in_llvm(pc: usize) -> bool {
    (LLVM[0].load(Ordering::Relaxed)..LLVM[1].load(Ordering::Relaxed)).contains(&pc)
}

/// Replaces the entry points of the runtime `module` by wrappers, and adds them to `replaced` by their real addresses.
pub(super) fn intercept(module: &Module, replaced: &mut BTreeMap<usize, usize>) {
    let Some(team_size) = module.find(b"omp_get_num_threads") else { return };
    let find = |name: &[u8]| module.find(name).unwrap_or(0);
    let runtime = &*Box::leak(Box::new(Runtime {
        is_llvm: find(b"__kmpc_fork_call") != 0,
        team_size,
        single_start: find(b"GOMP_single_start"),
        ordered_start: find(b"GOMP_ordered_start"),
        critical_start: find(b"GOMP_critical_start"),
        atomic_start: find(b"GOMP_atomic_start"),
        bodies: Default::default(),
    }));
    wrappers::handle_by(dispatch);
    for (body, function) in runtime.bodies.iter().zip([Function::GccBody, Function::ClangBody]) {
        body.store(bind(Binding { function, real: 0, runtime }), Ordering::Relaxed);
    }
    let mut real_by_name = BTreeMap::new();
    let replacement = |symbol: &Symbol| {
        let function = Function::named(symbol.name.to_str().ok()?)?;
        if matches!(function, Function::Unlock(_)) && !logs_locks() && !holds_order() {
            return None;
        }
        // SAFETY: the module is loaded and relocated.
        let real = unsafe { symbol.function() }?;
        real_by_name.insert(symbol.name, real);
        Some(*replaced.entry(real).or_insert_with(|| bind(Binding { function, real, runtime })))
    };
    // SAFETY: each wrapper calls the function that it replaces.
    unsafe { module.replace_symbols(replacement) };
    // SAFETY: these are the functions that the references would have without relive. The runtime's calls of its own
    // entry points are no operations.
    unsafe { module.rebind(|name, _| real_by_name.get(name).copied()) };
    if holds_order() {
        leave_waits_unguided(module);
    } else {
        hide_waits(module);
    }
    if runtime.is_llvm {
        let Range { start, end } = module.range();
        LLVM[0].store(start, Ordering::Relaxed);
        LLVM[1].store(end, Ordering::Relaxed);
    }
}

fn is_wait(name: &CStr) -> bool {
    const WAITS: [&[u8]; 3] = [b"pthread_mutex_", b"pthread_cond_", b"pthread_spin_"];
    WAITS.iter().any(|prefix| name.to_bytes().starts_with(prefix))
}

/// Leaves the pthread locks of a thread pool out of the trace, because how often its threads sleep depends on timing.
fn hide_waits(module: &Module) {
    // SAFETY: these are the functions that the references would have without relive.
    unsafe { module.rebind(|name, _| is_wait(name).then(|| next_default_symbol(name))) };
}

/// A self-contained trace has the locks of a thread pool, which the race detector needs, but the guide must not count
/// them.
fn leave_waits_unguided(module: &Module) {
    let all = interpose::loaded_modules();
    let own = all.iter().find(|other| other.range().contains(&wrappers::address(0)));
    let unguided = |name: &CStr| interpose::bind(interpose::Binding::Unguided(own?.find(name.to_bytes())?));
    // SAFETY: each stub calls the interceptor that it replaces.
    unsafe { module.rebind(|name, _| if is_wait(name) { unguided(name) } else { None }) };
}

/// Leaves the thread pool of `OpenBLAS` out of the order.
pub(super) fn hide_openblas(module: &Module) {
    if role().is_contained() {
        leave_waits_unguided(module);
    } else {
        hide_waits(module);
    }
    // The log's entry makes a derived trace serial.
    if records_order() && thread::current_if_known().is_some() {
        order();
    }
}

/// Whether locks go into an event log. A trace that is derived from an order trace has no wrappers for the unlocks, and
/// its replay can add none.
#[inline]
fn logs_locks() -> bool {
    event_log::is_on() && (role() == Role::ReplayOrder || role() == Role::ReplayContained && holds_order())
}

#[inline]
fn is_in_team() -> bool {
    known_state().is_some_and(|state| state.openmp.member.get().is_in_team())
}

/// The order of the calling thread's operations.
#[inline]
fn order() -> &'static order::Order {
    per_thread().openmp.order.get_or_init(order::Order::open)
}

/// Called before an atomic instruction.
#[inline]
pub(super) fn before_instruction(saved: &SavedRegisters) -> Pending {
    if !is_in_team() {
        return Pending::Nothing;
    }
    if role() == Role::RecordOrder {
        order().record_instruction(saved);
        return Pending::Nothing;
    }
    if order().await_instruction(saved) { Pending::CompleteOperation } else { Pending::Nothing }
}

/// Called after an instruction for which [`before_instruction`] has asked for it.
pub(super) fn after_instruction() {
    order().publish();
}

/// Called before an atomic instruction in a derived trace.
pub(super) fn before_serial_instruction(saved: &SavedRegisters) {
    if !is_in_team() {
        return;
    }
    if role() == Role::Derive && order().await_instruction(saved) {
        order().publish();
    }
    // Without an anchor, a replay would make the switch of that wait only after the instruction.
    scheduler::anchor(thread::current());
}

/// Forgets the parent's operations in a fork child.
///
/// # Safety
/// Only in a fork child while it has one thread.
pub(super) unsafe fn reset_after_fork() {
    if has_runtime() {
        // SAFETY: guaranteed by the caller.
        unsafe {
            order::reset_after_fork();
            unordered::reset_after_fork();
        }
    }
}
