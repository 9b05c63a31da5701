//! Orders the threads of a rank under `MPI_THREAD_MULTIPLE`.
//!
//! MPI matches sends, receives and probes in the order in which they are posted. When several threads post at once,
//! that order is a synchronisation race. As in the ATHAPASCAN-0 report (section 5), each post is therefore an event
//! under one lock, and a blocking call becomes a post and a wait outside the lock. At lower thread levels the program's
//! own synchronisation orders its MPI calls, and nothing is done here.

use super::call::Call;
use super::{Role, guide, holds_order, lifecycle, log, per_thread, role};
use core::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use relive_order::Kind;
use relive_rt::gate::{imposed, record, replay};
use relive_rt::scheduler::outside;
use relive_rt::state::object_clock::{Internal, internal};
use relive_rt::state::{self, thread};
use relive_sys::linux::syscall;
use relive_sys::sync::lock::Lock;
use relive_trace::control::turn;
use relive_trace::mpi::entry::Entry;

static POSTS: Lock<()> = Lock::new(());
/// Futex. With a trace that holds the order: the number of posts so far.
static POSTED: AtomicU32 = AtomicU32::new(0);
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
    // A self-contained replay does not post anything, so such a trace has no event here.
    if role() == Role::RecordOrder {
        record::shared_no_signals(&internal(Internal::Mpi).clock, Kind::Mpi);
    } else if holds_order() {
        log::append(&Entry::Posted(POSTED.fetch_add(1, Ordering::AcqRel)));
    }
}

/// Waits until as many posts have been made as before this one in the recording.
fn await_number(call: &Call<'_>) {
    /// How often the waiting thread checks that the launcher is alive. The wait has no limit.
    const POLL_MS: u32 = 100;
    let wanted = |entry| if let Entry::Posted(number) = entry { Some(number) } else { None };
    // The recording has ended before this post.
    let Some(number) = log::take(&call.target.entry, call.pc, wanted) else { lifecycle::park(call.pc) };
    call.show_state(turn::IN_MPI);
    outside::run(|| {
        loop {
            let made = POSTED.load(Ordering::Acquire);
            if made == number {
                return;
            }
            syscall::futex_wait(&POSTED, made, Some(POLL_MS));
            state::log::exit_if_orphaned();
        }
    });
}

/// Runs `post` at its position in the order of this rank's posts.
#[inline]
pub(super) fn in_order<R>(call: &mut Call<'_>, post: impl FnOnce(&mut Call<'_>) -> R) -> R {
    if !needs_lock() {
        return post(call);
    }
    match role() {
        Role::ReplayOrder => replay::enter(Kind::Mpi, call.pc),
        Role::Derive if holds_order() => await_number(call),
        Role::Derive => imposed::wait(call.pc),
        _ => {}
    }
    let _held = POSTS.lock();
    match role() {
        Role::ReplayOrder => replay::leave(Kind::Mpi, &[internal(Internal::Mpi)], false),
        Role::Derive if holds_order() => {
            POSTED.fetch_add(1, Ordering::AcqRel);
            syscall::futex_wake(&POSTED, i32::MAX as u32);
        }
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
