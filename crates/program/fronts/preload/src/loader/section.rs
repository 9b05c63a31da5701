//! Sections: calls of libc that take an event on entry and one on exit, and that a recording runs one at a time.
//!
//! A replay takes no lock here, because the order of the events excludes other threads.

use crate::libc_state::ForkSafeLock;
use crate::module;
use core::sync::atomic::AtomicU32;
use core::sync::atomic::Ordering::{AcqRel, Relaxed};
use relive_order::Kind;
use relive_rt::gate::{record, replay};
use relive_rt::state::object_clock::{Internal, internal};
use relive_rt::state::{control, thread};
use relive_rt::{Mode, mode};

#[derive(Debug)]
struct RecursiveLock {
    lock: ForkSafeLock,
    holder: AtomicU32,
    depth: AtomicU32,
}

fn own_id() -> u32 {
    thread::current_if_known().map_or(0, |t| t.libc_tid.get())
}

impl RecursiveLock {
    const fn new() -> Self {
        Self { lock: ForkSafeLock::new(), holder: AtomicU32::new(0), depth: AtomicU32::new(0) }
    }

    /// How often the caller has taken the lock. A child that was forked meanwhile has another id, and goes on without it.
    fn own_depth(&self) -> u32 {
        if self.holder.load(Relaxed) == own_id() { self.depth.load(Relaxed) } else { 0 }
    }

    fn acquire(&self) {
        self.acquire_within(None);
    }

    fn acquire_within(&self, limit_ms: Option<u32>) -> bool {
        let depth = self.own_depth();
        if depth == 0 && !self.lock.acquire_within(limit_ms) {
            return false;
        }
        self.holder.store(own_id(), Relaxed);
        self.depth.store(depth + 1, Relaxed);
        true
    }

    fn release_if_held(&self) {
        if self.own_depth() > 0 && self.depth.fetch_sub(1, Relaxed) == 1 {
            self.holder.store(0, Relaxed);
            self.lock.release();
        }
    }
}

/// A kind of call. One may begin inside another of the same thread.
#[derive(Debug)]
pub(crate) struct Section {
    exclusion: Exclusion,
    object: Internal,
}

#[derive(Debug)]
enum Exclusion {
    Own(RecursiveLock),
    Loader,
    BesideConstructors,
}

/// The calls that take the dynamic linker's lock in glibc too.
pub(crate) static LOADER: Section = Section { exclusion: Exclusion::Loader, object: Internal::Loader };
/// The calls that must not run while modules are mapped, but that glibc lets run beside their constructors. A constructor or
/// destructor may wait for such a call in another thread.
pub(crate) static BESIDE_CONSTRUCTORS: Section =
    Section { exclusion: Exclusion::BesideConstructors, object: Internal::Loader };

/// Both of those take this lock, except in a thread that runs beside its holder's constructors. A thread that was created since the
/// holder entered [`LOADER`] always does: only those constructors can have created it, so the modules are mapped by then.
static LOADING: RecursiveLock = RecursiveLock::new();
/// The least index of such a thread. It changes under [`BESIDE`].
static FIRST_OF_CONSTRUCTORS: AtomicU32 = AtomicU32::new(u32::MAX);
/// How often it has changed.
static CHANGES: AtomicU32 = AtomicU32::new(0);
/// Each call of [`BESIDE_CONSTRUCTORS`] takes this lock, after [`LOADING`].
static BESIDE: RecursiveLock = RecursiveLock::new();

fn set_first_of_constructors(index: u32) {
    BESIDE.acquire();
    FIRST_OF_CONSTRUCTORS.store(index, Relaxed);
    CHANGES.fetch_add(1, Relaxed);
    BESIDE.release_if_held();
}

/// Takes [`BESIDE`] if the caller needs no other lock.
fn acquire_as_thread_of_constructor() -> bool {
    let is_one = || thread::current_if_known().is_some_and(|it| it.index.get() >= FIRST_OF_CONSTRUCTORS.load(Relaxed));
    if LOADING.own_depth() > 0 || !is_one() {
        return false;
    }
    BESIDE.acquire();
    let is_still_one = is_one();
    if !is_still_one {
        BESIDE.release_if_held();
    }
    is_still_one
}

/// How often an older thread looks whether the loader has got to the constructors or destructors, which may be waiting for it.
/// The loader shows only that it is not mapping or unmapping, and that also holds for a moment before it begins.
const LOADER_PATIENCE_MS: u32 = 200;

fn acquire_beside_constructors() {
    while !acquire_as_thread_of_constructor() {
        let changes = CHANGES.load(Relaxed);
        if LOADING.acquire_within(Some(LOADER_PATIENCE_MS)) {
            return BESIDE.acquire();
        }
        BESIDE.acquire();
        let is_same_call = CHANGES.load(Relaxed) == changes && FIRST_OF_CONSTRUCTORS.load(Relaxed) != u32::MAX;
        if is_same_call && module::is_list_consistent() {
            // A replay must have mapped the modules too.
            thread::each(|thread| {
                internal(Internal::Loader).clock.fetch_max(thread.clock(), AcqRel);
                true
            });
            set_first_of_constructors(0);
        }
        BESIDE.release_if_held();
    }
}

impl Section {
    pub(crate) const fn new(object: Internal) -> Self {
        Self { exclusion: Exclusion::Own(RecursiveLock::new()), object }
    }

    pub(crate) fn enter(&self, pc: usize) {
        if mode() == Mode::Replay {
            replay::enter(Kind::LibcEnter, pc);
            return replay::leave(Kind::LibcEnter, &[internal(self.object)], false);
        }
        match &self.exclusion {
            Exclusion::Own(lock) => lock.acquire(),
            // The holder of `LOADING` waits for the caller's outer section before it lets go.
            Exclusion::Loader if BESIDE.own_depth() > 0 && LOADING.own_depth() == 0 => {}
            Exclusion::Loader => {
                LOADING.acquire();
                if LOADING.own_depth() == 1 {
                    set_first_of_constructors(control::control_block().next_thread.load(Relaxed));
                }
            }
            Exclusion::BesideConstructors => acquire_beside_constructors(),
        }
        record::shared(&internal(self.object).clock, Kind::LibcEnter);
    }

    pub(crate) fn leave(&self, pc: usize) {
        if mode() == Mode::Replay {
            replay::enter(Kind::LibcLeave, pc);
            return replay::leave(Kind::LibcLeave, &[internal(self.object)], false);
        }
        if matches!(self.exclusion, Exclusion::Loader) && LOADING.own_depth() == 1 {
            set_first_of_constructors(u32::MAX);
        }
        record::shared(&internal(self.object).clock, Kind::LibcLeave);
        match &self.exclusion {
            Exclusion::Own(lock) => lock.release_if_held(),
            Exclusion::Loader => LOADING.release_if_held(),
            Exclusion::BesideConstructors => {
                BESIDE.release_if_held();
                LOADING.release_if_held();
            }
        }
    }
}
