//! `--chaos` for a job: makes the library behave in ways that the MPI standard allows, but that it seldom shows.
//!
//! A replay needs none of this. The log has every match and completion, and a call that never returned in the recording
//! does not return in the replay.

use super::buffers::Group;
use super::call::Call;
use super::library::{self, Helper, out};
use super::receive::Pattern;
use super::target::Target;
use super::{lifecycle, posting};
use crate::library::Library;
use core::sync::atomic::{AtomicU32, Ordering::Relaxed};
use relive_mpi_table::Class;
use relive_rt::state::control;
use relive_strategy::random;
use relive_sys::interpose::stubs::{ARGUMENTS, Arguments};
use relive_trace::control::rank::chaos::{DELAYS, MATCHES, UNBUFFERED};

/// A delay lasts a power of two of milliseconds, with an exponent below this.
const DELAY_EXPONENTS: usize = 7;
/// The n-th opportunity is taken with the probability `EAGERNESS / (2 * EAGERNESS + n)`. A run's total delay so grows
/// only with the logarithm of its calls.
const EAGERNESS: usize = 8;
/// The most sources or requests that one choice asks about.
const CANDIDATES_MAX: usize = 64;

#[inline]
fn uses(bit: u32) -> bool {
    control::control_block().rank.chaos.load(Relaxed) & bit != 0
}

#[inline(always)]
pub(super) fn varies_matches() -> bool {
    uses(MATCHES)
}

/// A random number below `limit`. Each rank has its own sequence.
pub(super) fn random(limit: usize) -> usize {
    static DRAWS: AtomicU32 = AtomicU32::new(0);
    let control = control::control_block();
    let position = u64::from(control.rank.number.load(Relaxed)) << 32 | u64::from(DRAWS.fetch_add(1, Relaxed));
    let state = position.wrapping_mul(random::STEP).wrapping_add(control.scheduler.chaos.seed.load(Relaxed));
    random::output(state) as usize % limit.max(1)
}

/// Sometimes waits, while the library goes on with the rank's pending operations.
#[cold]
fn may_delay() {
    static OPPORTUNITIES: AtomicU32 = AtomicU32::new(0);
    if random(2 * EAGERNESS + OPPORTUNITIES.fetch_add(1, Relaxed) as usize) < EAGERNESS {
        for _ in 0..1 << random(DELAY_EXPONENTS) {
            lifecycle::make_progress();
        }
    }
}

/// Some of the numbers below `count`, from a random one on.
fn candidates(count: usize) -> impl Iterator<Item = usize> {
    let first = random(count);
    (first..count).chain(0..first).take(CANDIDATES_MAX)
}

/// The function that takes the place of the standard send `name`.
pub(super) fn synchronous_form(name: &str) -> Option<&'static str> {
    match name {
        _ if !uses(UNBUFFERED) => None,
        "Send" => Some("Ssend"),
        "Isend" => Some("Issend"),
        "Send_init" => Some("Ssend_init"),
        _ => None,
    }
}

/// Called once the log shows that the call has begun.
///
/// # Safety
/// The arguments must be valid for the function.
#[inline]
pub(super) unsafe fn before_call(call: &Call<'_>) {
    if uses(DELAYS) && !matches!(call.target.class(), Class::Init | Class::Finalize | Class::Abort) {
        may_delay();
    }
    // SAFETY: guaranteed by the caller.
    unsafe { barrier(call.target, call.given) };
}

/// Makes a blocking collective operation wait for all its ranks.
///
/// # Safety
/// The arguments must be valid for the function.
#[inline]
pub(super) unsafe fn barrier(target: &Target, given: &Arguments) {
    if uses(UNBUFFERED)
        && target.class() == Class::Blocking
        && let Some(communicator) = target.entry.function.collective_buffer().and_then(|buffer| buffer.communicator)
    {
        let mut arguments = [0; ARGUMENTS];
        arguments[0] = given[usize::from(communicator)];
        // SAFETY: guaranteed by the caller.
        unsafe { library::invoke_on(target.library.function("Barrier", false), &arguments, 0) };
    }
}

/// Chooses the source of a wildcard among those whose message has arrived. The messages of one source keep their order.
#[inline]
pub(super) fn source(library: &Library, pattern: &Pattern) -> Option<i32> {
    let &Pattern { tag, communicator, .. } = pattern;
    // Another thread could take the chosen message.
    if !uses(MATCHES) || posting::is_concurrent() {
        return None;
    }
    may_delay();
    let has_message = |&source: &usize| {
        let mut flag = 0i32;
        // SAFETY: the program is about to pass the same tag and communicator.
        unsafe {
            library
                .call(Helper::Iprobe, [source, tag as usize, communicator, out(&mut flag), library.abi.status_ignore])
        };
        flag != 0
    };
    // SAFETY: as above.
    let sources = unsafe { Group { library, communicator }.peers() };
    candidates(sources as usize).find(has_message).map(|source| source as i32)
}

/// Chooses one of the requests that are complete, and returns its index.
///
/// # Safety
/// The handles must be valid.
#[inline]
pub(super) unsafe fn request(call: &Call<'_>, handles: &[usize]) -> Option<usize> {
    if !uses(MATCHES) {
        return None;
    }
    may_delay();
    let library = call.library;
    let is_fragile = |handle| {
        library.query_ends_persistent_request() && crate::requests::change(handle, |it| it.is_persistent) != Some(false)
    };
    candidates(handles.len())
        .filter(|&index| handles[index] != library.request_null)
        .filter(|&index| !is_fragile(handles[index]))
        .find(|&index| {
            let mut flag = 0i32;
            // SAFETY: guaranteed by the caller.
            unsafe { library.call(Helper::GetStatus, [handles[index], out(&mut flag), library.abi.status_ignore]) };
            flag != 0
        })
}
