//! Interceptor of `pthread_barrier_wait`: an arrival event before the wait and a departure event after it.
//!
//! All arrivals of a barrier generation precede all its departures, because an arrival is recorded before the thread
//! waits. No event of another thread is ordered after a departure (see `relive_rt::gate::objects::barrier`). In replay,
//! waiting for the departure's turn replaces the real barrier, so the program may destroy the barrier and reuse its
//! memory at any time.

use crate::real::{self, Object};
use crate::sharing;
use core::ffi::c_int;
use relive_order::Kind;
use relive_rt::gate::objects::barrier::Arrival;
use relive_rt::gate::operation::{Details, Operation, Wait};
use relive_rt::gate::{imposed, record, replay};
use relive_rt::state::object_clock::ObjectClock;
use relive_rt::state::thread;
use relive_rt::{Mode, mode};
use relive_sys::front;

/// Offsets in glibc's `pthread_barrier_t` of the thread count and the process-shared flag.
pub(crate) const COUNT: usize = 8;
pub(crate) const SHARED: usize = 12;

/// Returns a barrier's thread count, whether it is process-shared, and its object clock.
fn inspect(barrier: Object) -> (u32, bool, &'static ObjectClock) {
    let word = |offset: usize| {
        // SAFETY: the program passed a barrier of 32 bytes, which stays alive while this thread arrives at it.
        unsafe { barrier.cast::<u8>().add(offset).cast::<u32>().read_volatile() }
    };
    let shared = word(SHARED) != 0;
    (word(COUNT), shared, sharing::cell(barrier as usize, shared))
}

front!(
    /// `pthread_barrier_wait`
    pthread_barrier_wait,
    1,
    wait
);

unsafe extern "C" fn wait(barrier: Object, pc: usize) -> c_int {
    match mode() {
        // SAFETY: the program passed a barrier.
        Mode::Off => unsafe { real::barrier_wait(barrier) },
        Mode::Record => {
            let (parties, shared, cell) = inspect(barrier);
            let arrival = Arrival::record(barrier as usize, cell, parties, shared);
            // SAFETY: the program passed a barrier. It may be destroyed when this returns, but the object clock lives
            // in the runtime's memory.
            let result = unsafe { real::barrier_wait(barrier) };
            let result = imposed::result().unwrap_or(result);
            if result != 0 {
                record::result(result as i64);
            }
            arrival.record_departure();
            result
        }
        Mode::Replay => {
            let (parties, shared, cell) = inspect(barrier);
            let details = || Details { count: parties, ..sharing::details(barrier.addr(), shared, Wait::Forever) };
            let operation = |kind| Operation { kind, object: barrier.addr(), pc, details };
            replay::enter(Kind::Arrive, pc);
            operation(Kind::Arrive).completed();
            thread::current().parties.set(parties);
            replay::leave(Kind::Arrive, &[cell], false);
            operation(Kind::Depart).requested();
            replay::enter(Kind::Depart, pc);
            operation(Kind::Depart).completed();
            let result = replay::value().map_or(0, |v| v as c_int);
            replay::leave_untouched(Kind::Depart, cell);
            result
        }
    }
}

front!(
    /// `pthread_barrier_destroy`
    pthread_barrier_destroy,
    1,
    destroy
);

/// The call waits for threads to leave the barrier, but only in a recording. Inside an interceptor the serial level does
/// not count that code.
unsafe extern "C" fn destroy(barrier: Object, _pc: usize) -> c_int {
    // SAFETY: the program passed a barrier.
    unsafe { real::barrier_destroy(barrier) }
}
