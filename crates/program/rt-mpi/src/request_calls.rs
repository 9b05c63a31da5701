//! The calls that create, start, cancel and free requests.
//!
//! A persistent wildcard receive may match another source at each start, but its source cannot be changed. So a replay
//! leaves the program's request inactive, and posts an ordinary receive as its substitute.

use super::call::{self, Call};
use super::library::{Helper, out};
use super::receive::{self, Receive};
use super::requests::{self, Operation, Request};
use super::{buffers, callbacks, checks_complete_requests, posting, role, sent};
use alloc::boxed::Box;
use core::sync::atomic::{AtomicUsize, Ordering};
use relive_mpi_table::{Argument, Callback, Start};

/// How many requests have a substitute. Usually none has, and a completion need not look for one.
static SUBSTITUTES: AtomicUsize = AtomicUsize::new(0);

#[inline]
pub(super) fn substitute_of(handle: usize) -> Option<usize> {
    if SUBSTITUTES.load(Ordering::Relaxed) == 0 {
        None
    } else {
        requests::change(handle, |request| request.substitute)?
    }
}

/// Marks a request as inactive when it completes or is freed.
#[inline]
pub(super) fn deactivate(request: &mut Request) {
    (request.is_active, request.is_cancelling, request.is_delivered) = (false, false, false);
    if request.substitute.take().is_some() {
        SUBSTITUTES.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Takes note of the request that `call` has just stored through its argument `at`.
///
/// A shared handle cannot say which request a later call completes, and timing decides which sends get it. But such a
/// request has written its buffers already, so they are results of this call and the table needs no entry.
///
/// # Safety
/// The call must have succeeded.
#[inline]
pub(super) unsafe fn created(call: &mut Call<'_>, at: Argument, request: Request) {
    // SAFETY: guaranteed by the caller.
    let handle = unsafe { call.library.read_handle(call.word(at)) };
    if request.is_persistent || !call.library.is_shared_request(handle) {
        return requests::post(handle, Box::new(request));
    }
    // A receive gets such a handle only from `MPI_PROC_NULL`, and then writes nothing.
    let spans = if let Operation::Other(spans) = &request.operation { &spans[..] } else { &[] };
    if checks_complete_requests() {
        // SAFETY: the request is complete.
        return spans.iter().for_each(|span| unsafe { span.filled(call) });
    }
    // An older order trace has the checksums at the call that takes the entry.
    // SAFETY: as above.
    spans.iter().for_each(|span| unsafe { span.clone().unchecked().filled(call) });
    requests::post(handle, Box::new(request));
}

/// Creates a request for a collective or another deterministic operation.
pub(super) unsafe fn create(call: &mut Call<'_>, request: Argument, start: Start) -> i32 {
    // SAFETY: the arguments are valid for the function.
    unsafe {
        if call.target.entry.function.name == "Grequest_start" {
            // Such callbacks take their arguments by reference, and the binding goes on to use the library's own request.
            if role().stores() && crate::interpose::is_fortran_binding(call.pc) {
                call::refuse(&call.target.entry, "its callbacks are in Fortran", call.pc);
                return call.real();
            }
            crate::pending::forbid_queries();
            callbacks::register(call, &[(0, Callback::QueryRequest), (1, Callback::ByValue), (2, Callback::ByValue)]);
        }
        let error = call.real();
        if error == 0 {
            let entry = Request::new(Operation::Other(buffers::of_call(call)), start == Start::Persistent);
            created(call, request, entry);
        }
        error
    }
}

/// `MPI_Start` and `MPI_Startall`.
pub(super) unsafe fn start(call: &mut Call<'_>, count: i32, array: usize) -> i32 {
    if count <= 0 || array == 0 {
        // SAFETY: the library rejects or ignores these arguments.
        return unsafe { call.real() };
    }
    // A library may replace a request when it starts it.
    call.wrote(array, count as usize * call.library.abi.handle_bytes);
    posting::in_order(call, |call| {
        // SAFETY: elements of the program's array.
        let mut errors =
            (0..count as usize).map(|index| unsafe { start_one(call, call.library.element(array, index)) });
        errors.find(|&error| error != 0).unwrap_or(0)
    })
}

unsafe fn start_one(call: &Call<'_>, address: usize) -> i32 {
    let library = call.library;
    // SAFETY: a request of the program is at this address.
    unsafe {
        let handle = library.read_handle(address);
        let Some(requests::Taken { mut request, .. }) = requests::take(handle, u64::MAX) else {
            return library.call(Helper::Start, [address]);
        };
        if let Operation::Receive(receive) = &mut request.operation {
            let wanted = receive.post(call);
            if role().follows() && (receive.pattern.is_wildcard(library) || receive.will_be_cancelled) {
                request.substitute = post_substitute(call, receive, wanted);
            }
        }
        let error = if request.substitute.is_some() { 0 } else { library.call(Helper::Start, [address]) };
        request.is_active = error == 0;
        if role().stores() {
            sent::request_replaced(handle, library.read_handle(address));
        }
        requests::post(library.read_handle(address), request);
        error
    }
}

unsafe fn post_substitute(
    call: &Call<'_>,
    receive: &Receive,
    [source, tag, communicator]: [usize; 3],
) -> Option<usize> {
    let (library, span, mut handle) = (call.library, &receive.span, 0usize);
    let helper = if library.has(Helper::IrecvLarge) { Helper::IrecvLarge } else { Helper::Irecv };
    let arguments = [span.address, span.count, receive.datatype, source, tag, communicator, out(&mut handle)];
    // SAFETY: the arguments of the program's persistent receive.
    (unsafe { library.call(helper, arguments) } == 0).then(|| {
        SUBSTITUTES.fetch_add(1, Ordering::Relaxed);
        handle
    })
}

/// `MPI_Cancel`. A replay cancels only what the recording cancelled successfully.
pub(super) unsafe fn cancel(call: &mut Call<'_>) -> i32 {
    let library = call.library;
    // SAFETY: the argument is null or points to a request.
    unsafe {
        let handle = if call.word(0) == 0 { library.request_null } else { library.read_handle(call.word(0)) };
        if handle == library.request_null || library.is_shared_request(handle) && checks_complete_requests() {
            return call.real();
        }
        if !posting::is_multiple() && requests::change(handle, |_| ()).is_none() {
            requests::post(handle, Box::new(Request::new(Operation::Send, false)));
        }
        // Another thread may be waiting for this request. It must find the entry, so the entry stays in the table.
        let found = requests::change(handle, |request| {
            request.is_cancelling = true;
            let is_forwarded = match &request.operation {
                Operation::Receive(receive) => receive.will_be_cancelled,
                Operation::Send | Operation::Matched(_) => false,
                Operation::Other(_) => true,
            };
            (is_forwarded, request.substitute)
        });
        match found {
            Some((false, _)) if role().follows() => 0,
            Some((_, Some(mut substitute))) => {
                call.arguments[0] = out(&mut substitute);
                call.real()
            }
            _ => call.real(),
        }
    }
}

/// `MPI_Request_free`.
pub(super) unsafe fn free(call: &mut Call<'_>) -> i32 {
    let library = call.library;
    // SAFETY: the argument is null or points to a request.
    unsafe {
        let handle = if call.word(0) == 0 { library.request_null } else { library.read_handle(call.word(0)) };
        let Some(requests::Taken { mut request, .. }) = requests::take(handle, u64::MAX) else { return call.real() };
        if request.is_active && matches!(request.operation, Operation::Receive(_) | Operation::Matched(_)) {
            free_active_receive(call, handle, &mut request);
        }
        if let Some(mut substitute) = request.substitute {
            library.call(Helper::RequestFree, [out(&mut substitute)]);
        }
        if let Operation::Receive(Receive { datatype: datatype @ 1.., .. }) = &mut request.operation {
            library.call(Helper::TypeFree, [out(datatype)]);
        }
        deactivate(&mut request);
        call.real()
    }
}

/// No completion call will reveal what this receive matches, so the recording queries it now.
unsafe fn free_active_receive(call: &mut Call<'_>, handle: usize, request: &mut Request) {
    // SAFETY: the program's request, which is not yet freed.
    let is_complete = unsafe { receive::log_outcome_if_known(call.library, handle, request) };
    let (span, is_unknown) = match &request.operation {
        Operation::Receive(receive) => (&receive.span, receive.awaits_match()),
        Operation::Matched(span) => (span, false),
        Operation::Send | Operation::Other(_) => return,
    };
    if is_complete {
        if !request.is_cancelling {
            // SAFETY: the buffer of a receive that was active until now.
            unsafe { span.clone().unchecked().filled(call) };
        }
    } else if is_unknown || role().stores() {
        call::refuse(&"MPI_Request_free of a pending receive", "nothing says when its message arrives", call.pc);
    }
}
