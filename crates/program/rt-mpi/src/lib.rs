//! Recording and replay of one rank of an MPI job, following the ATHAPASCAN-0 report (sections 3 to 5).
//!
//! The runtime intercepts the MPI interface and treats the library that implements it as opaque
//! ([`relive_rt::state::opaque`]). A session has one of five roles:
//!
//! | role | MPI log | results of calls | the library runs |
//! |---|---|---|---|
//! | record an order trace | written | | yes |
//! | replay an order trace | followed | | yes |
//! | record a self-contained trace | written | stored | yes |
//! | derive a self-contained trace | followed | stored | yes |
//! | replay a self-contained trace | | restored | no |
//!
//! The default trace is self-contained, and also *holds the order*: a trace can be derived from it as from an order trace.
//!
//! `rank` is what the rest of the runtime sees.
//! Reading order: `interpose` (how calls get here), `call` (what every call does), `log`, then one family such as
//! `receive`. `contained` stores and restores results, except `gaps`. `guide` orders the threads while a trace is derived.
//! `openmp` and `instructions` add what hybrid programs need to an order trace.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

mod buffers;
mod call;
mod callbacks;
mod chaos;
mod choices;
mod complete;
mod contained;
mod datatype;
mod divergence;
mod exit_handlers;
mod files;
mod gaps;
mod guide;
mod hwloc;
mod instructions;
mod internals;
mod interpose;
mod late_receive;
mod library;
mod lifecycle;
mod log;
mod logged;
mod openmp;
mod outputs;
mod pending;
mod pending_buffers;
mod plug_ins;
mod posting;
mod printed;
mod probe;
mod processors;
mod rank;
mod receive;
mod regions;
mod request_calls;
mod requests;
mod send;
mod sent;
mod steps;
mod target;
mod values;
mod windows;

use alloc::vec::Vec;
use core::cell::{Cell, OnceCell, RefCell};
use core::sync::atomic::{AtomicBool, AtomicU8, Ordering};
pub use rank::Rank;
use relive_rt::gate::observer::Interest;
use relive_rt::gate::steering::Hooks;
use relive_rt::state::control::{self, Mode};
use relive_rt::state::thread::{self, Local, Thread};
use relive_sys::linux::constants::neg_errno;
use relive_sys::linux::syscall;
use relive_trace::control::rank::option;
use relive_trace::control::{TurnSlot, flag};

/// What this process does with MPI calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum Role {
    /// Nothing: it is not an MPI rank.
    None,
    /// It records an order trace.
    RecordOrder,
    /// It replays an order trace on the real library.
    ReplayOrder,
    /// It records a self-contained trace.
    RecordContained,
    /// It follows an order trace and records a self-contained one.
    Derive,
    /// It replays a self-contained trace, without the library.
    ReplayContained,
}

impl Role {
    /// Whether an MPI log decides what calls return.
    fn follows(self) -> bool {
        matches!(self, Self::ReplayOrder | Self::Derive)
    }

    /// Whether the results of calls go into the trace.
    fn stores(self) -> bool {
        matches!(self, Self::RecordContained | Self::Derive)
    }

    /// Whether the trace that is written or replayed is self-contained.
    fn is_contained(self) -> bool {
        self.stores() || self == Self::ReplayContained
    }
}

static ROLE: AtomicU8 = AtomicU8::new(Role::None as u8);

/// What this process does with MPI calls.
#[inline(always)]
fn role() -> Role {
    // SAFETY: only `start` writes the byte, and it stores a `Role`.
    unsafe { core::mem::transmute::<u8, Role>(ROLE.load(Ordering::Relaxed)) }
}

/// Whether the trace that is written, followed or replayed has the inputs, and also what an order trace has.
#[inline]
fn holds_order() -> bool {
    // A process that is no rank may have no control block either.
    role() != Role::None && library::has_option(option::HOLDS_ORDER)
}

/// Whether this recording writes all that a replay on the real library needs.
#[inline]
fn records_order() -> bool {
    role() == Role::RecordOrder || role() == Role::RecordContained && holds_order()
}

/// Creates one of [`relive_trace::mpi::marks`] in the trace. Returns whether it exists.
fn mark_trace(name: &str) -> bool {
    let control = control::control_block();
    let path = [&control.folder[..control.folder_len as usize], b"/", name.as_bytes(), b"\0"].concat();
    let opened = syscall::open(&path, syscall::O_WRONLY | syscall::O_CREATE_NEW);
    u32::try_from(opened).map(syscall::close).is_ok() || opened == neg_errno::EEXIST
}

/// Starts to intercept MPI, if the session is a rank of a job. The preloaded library calls it from its constructor,
/// before any other constructor runs.
fn start(hooks: &'static Hooks) {
    let mode = control::process_mode();
    if mode == Mode::Off || !control::has_flag(flag::MPI) {
        return;
    }
    let role = match (mode, control::has_flag(flag::ENVIRONMENT)) {
        (Mode::Replay, false) => Role::ReplayOrder,
        (Mode::Replay, true) => Role::ReplayContained,
        (_, false) => Role::RecordOrder,
        (_, true) if control::has_flag(flag::GUIDED) => Role::Derive,
        (_, true) => Role::RecordContained,
    };
    ROLE.store(role as u8, Ordering::Relaxed);
    lifecycle::set_hooks(hooks);
    if role == Role::ReplayContained {
        relive_rt::environment::memory::heap::map_library_placeholder();
    }
    if printed::is_wanted() {
        Interest::Output.declare();
    }
    if self::role() == Role::Derive {
        Interest::Actions.declare();
    }
    guide::begin_process();
    let is_hybrid = job_has_feature(control::quirks().lacks_hybrid_ranks, option::BEFORE_HYBRID);
    IS_HYBRID_FORMAT.store(is_hybrid, Ordering::Relaxed);
    let orders_all = job_has_feature(control::quirks().orders_fewer_openmp_atomics, option::BEFORE_ALL_OPENMP_ATOMICS);
    ORDERS_ALL_ATOMICS.store(orders_all, Ordering::Relaxed);
    processors::start();
    openmp::unordered::start();
    interpose::start();
}

/// Whether the job was recorded with a feature of newer formats. The launcher sets `older` if its own trace was not.
fn job_has_feature(format_lacks_it: bool, older: u32) -> bool {
    let is_new = !library::has_option(older);
    // A derived trace behaves like its order trace, which may be older.
    let is_stored = control::has_flag(flag::GUIDED) && !format_lacks_it;
    if is_stored { contained::exchange_flag(is_new) } else { is_new }
}

static IS_HYBRID_FORMAT: AtomicBool = AtomicBool::new(false);
static ORDERS_ALL_ATOMICS: AtomicBool = AtomicBool::new(false);

/// Whether the job was recorded without [`relive_trace::Quirks::orders_fewer_openmp_atomics`].
fn orders_all_atomics() -> bool {
    ORDERS_ALL_ATOMICS.load(Ordering::Relaxed)
}

/// Whether the MPI log checks the buffers of a request with a shared handle at the call that creates it.
#[inline]
fn checks_complete_requests() -> bool {
    !library::has_option(option::BEFORE_COMPLETE_REQUESTS)
}

/// Whether the job was recorded without [`relive_trace::Quirks::lacks_hybrid_ranks`].
fn is_hybrid_format() -> bool {
    IS_HYBRID_FORMAT.load(Ordering::Relaxed)
}

/// Whether the calling thread belongs to a rank, and is inside `dlopen` or `dlclose`.
fn is_loading() -> bool {
    known_state().is_some_and(|state| state.loading.get() != 0)
}

/// Called before the program creates a thread. If a constructor inside `dlopen` does so, the new modules must be
/// intercepted before that thread runs their code.
fn before_thread(pc: usize) {
    if is_hybrid_format() && is_loading() {
        plug_ins::show();
        interpose::modules_changed();
    }
    let is_parallel = role() == Role::RecordContained && !control::has_flag(flag::SERIAL);
    if is_parallel && interpose::Pool::at(pc) == Some(interpose::Pool::OpenBlas) {
        openmp::unordered::openblas_starts();
    }
    guide::order_begins();
}

/// Gives the only thread of a fork child a log of its own.
///
/// # Safety
/// Only in a fork child, after the thread has taken its new identity.
pub(crate) unsafe fn forked(thread: &Thread) {
    if role() == Role::None {
        return;
    }
    // The parent's state is not freed: the fork may have come from a callback that still uses it.
    STATE.abandon(thread);
    // SAFETY: guaranteed by the caller.
    unsafe {
        relive_rt::state::allocator::reset_after_fork();
        interpose::reset_after_fork();
        exit_handlers::reset_after_fork();
        instructions::reset_after_fork();
        openmp::reset_after_fork();
    }
    guide::begin_process();
}

/// What the runtime keeps for one thread of a rank. It is allocated at the thread's first use.
#[derive(Default)]
struct PerThread {
    log: OnceCell<log::Log>,
    guide: OnceCell<guide::Guide>,
    /// The next event is one that an order trace has too, whatever its family.
    is_announced: Cell<bool>,
    /// In a recording that holds the order: the number of the thread's events up to its last ordered one.
    ordered_events: Cell<u64>,
    members: Cell<gaps::Cache>,
    /// Reused for a part of a payload that is not contiguous.
    chunk: Cell<Vec<u8>>,
    stack: library::Stack,
    layouts: RefCell<datatype::Cache>,
    sizes: RefCell<logged::sizes::Sizes>,
    stored_types: RefCell<regions::StoredTypes>,
    /// Reused by completion calls for a copy of the handles, and for statuses that the program ignores.
    scratch: Cell<(Vec<usize>, Vec<u64>)>,
    /// For each predefined attribute, the address of a copy of the library's `int` on the program's heap, or 0.
    attributes: [Cell<usize>; 7],
    /// The thread holds the lock that orders posts.
    is_posting: Cell<bool>,
    /// How many calls of `dlopen` the thread is in.
    loading: Cell<u32>,
    openmp: openmp::State,
    pending: Cell<instructions::Pending>,
    /// In a replay, the last logged value of the time stamp counter minus the real one.
    counter_offset: Cell<u64>,
}

static STATE: Local<PerThread> = Local::new(|_| PerThread::default());

/// The calling thread's state.
#[inline]
fn per_thread() -> &'static PerThread {
    STATE.of(thread::current())
}

/// Like [`per_thread`], for any thread; `None` if it has no state.
#[inline]
fn known_state() -> Option<&'static PerThread> {
    STATE.existing(thread::current_if_known()?)
}

/// The slot through which the launcher's watchdog sees the calling thread, if the thread follows a log.
#[inline]
fn turn_slot() -> Option<&'static TurnSlot> {
    if role().follows() { control::turns().get(thread::current().index.get() as usize) } else { None }
}
