//! Orders the threads of a rank under `MPI_THREAD_MULTIPLE`.
//!
//! MPI matches sends, receives and probes in the order in which they are posted. When several threads post at once,
//! that order is a synchronisation race. As in the ATHAPASCAN-0 report (section 5), each post is therefore an event
//! under one lock, and a blocking call becomes a post and a wait outside the lock. At lower thread levels the program's
//! own synchronisation orders its MPI calls, and nothing is done here.

use super::call::Call;
use super::{Role, guide, per_thread, role};
use core::sync::atomic::{AtomicBool, Ordering};
use relive_order::Kind;
use relive_rt::gate::{imposed, record, replay};
use relive_rt::state::object_clock::{Internal, internal};
use relive_rt::state::thread;
use relive_sys::sync::lock::Lock;
use relive_trace::control::turn;

static POSTS: Lock<()> = Lock::new(());
static IS_MULTIPLE: AtomicBool = AtomicBool::new(false);

/// The library provides `MPI_THREAD_MULTIPLE`.
pub(super) fn set_multiple() {
    IS_MULTIPLE.store(true, Ordering::Relaxed);
}

#[inline]
pub(super) fn is_multiple() -> bool {
    IS_MULTIPLE.load(Ordering::Relaxed)
}

/// Whether another thread may call MPI at the same time as this one. A replay finds the same answer.
#[inline]
pub(super) fn is_concurrent() -> bool {
    is_multiple() && !thread::current().was_always_single_threaded()
}

/// Whether the calling thread has to take the lock. A callback inside a post holds it already.
#[inline]
fn needs_lock() -> bool {
    is_concurrent() && !per_thread().is_posting.get()
}

fn while_posting<R>(post: impl FnOnce() -> R) -> R {
    per_thread().is_posting.set(true);
    let result = post();
    per_thread().is_posting.set(false);
    result
}

fn record_event() {
    // A self-contained replay does not post anything.
    if role() == Role::RecordOrder {
        record::shared_no_signals(&internal(Internal::Mpi).clock, Kind::Mpi);
    }
}

/// Runs `post` at its position in the order of this rank's posts.
#[inline]
pub(super) fn in_order<R>(call: &mut Call<'_>, post: impl FnOnce(&mut Call<'_>) -> R) -> R {
    if !needs_lock() {
        return post(call);
    }
    match role() {
        Role::ReplayOrder => replay::enter(Kind::Mpi, call.pc),
        Role::Derive => imposed::wait(call.pc),
        _ => {}
    }
    let _held = POSTS.lock();
    match role() {
        Role::ReplayOrder => replay::leave(Kind::Mpi, &[internal(Internal::Mpi)], false),
        Role::Derive => guide::complete(Kind::Mpi),
        _ => record_event(),
    }
    call.show_state(turn::IN_MPI);
    while_posting(|| post(call))
}

/// In a recording, runs a probe that gets a position in the order of posts only if it returns `true`.
#[inline]
pub(super) fn attempt(probe: impl FnOnce() -> bool) -> bool {
    if !needs_lock() {
        return probe();
    }
    let _held = POSTS.lock();
    let found = while_posting(probe);
    if found {
        record_event();
    }
    found
}
