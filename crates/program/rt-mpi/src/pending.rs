//! Logs what the pending wildcard receives of a rank have matched, while the rank waits for something else.
//!
//! The call may never return, and then the program completes no such receive. But the sender of its message may have gone
//! on, so the replay of the hang needs the same match. The recording of an order trace therefore polls in place of
//! blocking, for as long as a match is unknown. A collective operation cannot be polled, and gets one look before it.

use crate::call::Call;
use crate::library::{Helper, Library, out};
use crate::{posting, receive, requests};
use alloc::vec::Vec;
use core::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use relive_mpi_table::{Class, Form, Scope, Start};

/// Most waits are over within this many polls, and need no look at the other receives.
const POLLS_PER_LOOK: u32 = 64;

static ARE_QUERIES_VISIBLE: AtomicBool = AtomicBool::new(false);

/// The program has a request that `MPI_Request_get_status` would change, or whose callback it would call.
pub(super) fn forbid_queries() {
    ARE_QUERIES_VISIBLE.store(true, Relaxed);
}

/// Whether the trace lacks the match of a pending receive, and needs it.
#[inline]
pub(super) fn has_any() -> bool {
    requests::has_unresolved() && crate::records_order()
}

/// Logs the matches that are known by now. `own` has the requests of the present call, which no other thread can free.
fn look(library: &Library, own: &[usize]) {
    let mut handles = requests::unresolved();
    if posting::is_concurrent() {
        handles.retain(|handle| own.contains(handle));
    }
    receive::log_known_outcomes(library, &handles);
}

/// Looks before the calls that cannot be polled.
#[inline]
pub(super) fn before_call(call: &Call<'_>) {
    match call.target.class() {
        Class::Blocking | Class::Finalize if has_any() => look(call.library, &[]),
        Class::Send { form: Form::Persistent, .. }
        | Class::Receive(Form::Persistent)
        | Class::Request { start: Start::Persistent, .. }
            if call.library.query_ends_persistent_request() =>
        {
            forbid_queries();
        }
        _ => {}
    }
}

/// The program may be polling for ever.
#[inline]
pub(super) fn after_failed_test(library: &Library, own: &[usize]) {
    static FAILED: AtomicU32 = AtomicU32::new(0);
    if has_any() && FAILED.fetch_add(1, Relaxed).is_multiple_of(POLLS_PER_LOOK) {
        look(library, own);
    }
}

/// Polls until `is_ready` says that the call will not block, or until all matches are logged.
pub(super) fn poll(library: &Library, own: &[usize], mut is_ready: impl FnMut() -> bool) {
    while has_any() && !(0..POLLS_PER_LOOK).any(|_| is_ready()) {
        look(library, own);
    }
}

/// Polls before a call that waits for all of `handles`, or for one, as `scope` says.
///
/// # Safety
/// The handles must be requests.
#[inline]
pub(super) unsafe fn before_wait(library: &Library, handles: &[usize], scope: Scope) {
    // A call that returns with the first match logs that by itself.
    if !has_any() || scope != Scope::All && requests::are_all_unresolved_among(handles) {
        return;
    }
    if ARE_QUERIES_VISIBLE.load(Relaxed) {
        return look(library, handles);
    }
    let is_complete = |handle: usize| {
        let mut flag = 0i32;
        // SAFETY: guaranteed by the caller.
        let error = unsafe { library.call(Helper::GetStatus, [handle, out(&mut flag), library.abi.status_ignore]) };
        error != 0 || flag != 0
    };
    let mut open: Vec<usize> = handles.iter().copied().filter(|&handle| handle != library.request_null).collect();
    poll(library, handles, || {
        if scope != Scope::All && open.iter().copied().any(is_complete) {
            return true;
        }
        while scope == Scope::All && open.pop_if(|handle| is_complete(*handle)).is_some() {}
        open.is_empty()
    });
}

/// `MPI_Wait` for the request that stands for a blocking call.
///
/// # Safety
/// As for that function.
pub(super) unsafe fn wait(library: &Library, request: &mut usize, status: usize) -> i32 {
    // SAFETY: guaranteed by the caller.
    unsafe {
        before_wait(library, &[*request], Scope::One);
        library.wait(out(request), status)
    }
}
