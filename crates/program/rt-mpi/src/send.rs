//! Sends, and the calls that send and receive at once.
//!
//! A send needs no log entry (ATHAPASCAN-0 report, section 5.1). Only its order among the threads of a rank matters.

use super::buffers::Span;
use super::call::{self, Call};
use super::library::{self, Helper, out};
use super::receive::{self, OF_REPLACE, Pattern, Positions};
use super::requests::{Operation, Request};
use super::{pending, posting, records_order, request_calls};
use alloc::vec;
use alloc::vec::Vec;
use relive_mpi_table::Form;

/// Every send mode, in its three forms.
#[inline]
pub(super) unsafe fn send(call: &mut Call<'_>, form: Form) -> i32 {
    let library = call.library;
    // SAFETY: the arguments are those of `MPI_Send`, or of `MPI_Isend`.
    unsafe {
        if form == Form::Blocking {
            if !posting::is_concurrent() && !library::yields() && !pending::has_any() {
                return call.real();
            }
            let mut request = 0usize;
            call.arguments[6] = out(&mut request);
            return match posting::in_order(call, |call| {
                library::invoke(call.target.nonblocking, &call.arguments).word as i32
            }) {
                0 => pending::wait(library, &mut request, library.abi.status_ignore),
                error => error,
            };
        }
        let is_persistent = form == Form::Persistent;
        let error = if is_persistent { call.real() } else { posting::in_order(call, |call| call.real()) };
        // Without an entry of its own, a reused handle could be taken for another thread's receive.
        if error == 0 && posting::is_multiple() {
            request_calls::created(call, 6, Request::new(Operation::Send, is_persistent));
        }
        error
    }
}

/// `MPI_Sendrecv`, `MPI_Sendrecv_replace` and their non-blocking forms, whose receive is at `positions`.
pub(super) unsafe fn exchange(call: &mut Call<'_>, form: Form, at: Positions) -> i32 {
    // SAFETY: the arguments are those of these functions.
    unsafe {
        if form == Form::Blocking {
            return receive::blocking(call, at, |call, pattern| {
                let logs_match = records_order() && pattern.is_wildcard(call.library) || pending::has_any();
                if logs_match || posting::is_concurrent() { in_parts(call, at, pattern) } else { call.real() }
            });
        }
        if Pattern::of(call, at[3]).is_wildcard(call.library) {
            call::refuse(&call.target.entry, "its status does not say which message a wildcard matched", call.pc);
        }
        let error = posting::in_order(call, |call| call.real());
        if error == 0 {
            // Nor does the status say how much arrived.
            let buffer = Span::of(call, at[0], at[1], at[2]).unchecked();
            let request = Request::new(Operation::Other(vec![buffer]), false);
            request_calls::created(call, at[5] + 1, request);
        }
        error
    }
}

/// A blocking exchange as two posts and two waits.
unsafe fn in_parts(call: &mut Call<'_>, at: Positions, pattern: &mut Pattern) -> i32 {
    let library = call.library;
    let [mut buffer, mut count, mut datatype, destination, tag, ..] = *call.given;
    let (communicator, status) = (call.word(at[5]), call.arguments[usize::from(at[5]) + 1]);
    let mut copy = Vec::new();
    let (mut receive, mut send) = (0usize, 0usize);
    // SAFETY: the program's arguments; the copy lives until the send is complete.
    unsafe {
        if at == OF_REPLACE {
            let (mut bytes, mut position) = (0i32, 0i32);
            library.call(Helper::PackSize, [count, datatype, communicator, out(&mut bytes)]);
            copy.resize(bytes.max(1) as usize, 0u8);
            let packed = copy.as_mut_ptr().expose_provenance();
            match library
                .call(Helper::Pack, [buffer, count, datatype, packed, copy.len(), out(&mut position), communicator])
            {
                0 => (buffer, count, datatype) = (packed, position as usize, library.packed),
                error => return error,
            }
        }
        let helper = if call.target.entry.is_large { Helper::IsendLarge } else { Helper::Isend };
        let error = posting::in_order(call, |call| {
            match library.call(helper, [buffer, count, datatype, destination, tag, communicator, out(&mut send)]) {
                0 => receive::start(call, at, &mut receive),
                error => error,
            }
        });
        if error != 0 {
            // The send may be pending, and still read the copy.
            core::mem::forget(copy);
            return error;
        }
        let received = pending::wait(library, &mut receive, status);
        // The send may never complete.
        pattern.resolve(library, status);
        let sent = pending::wait(library, &mut send, library.abi.status_ignore);
        if received == 0 { sent } else { received }
    }
}
