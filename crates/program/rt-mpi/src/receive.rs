//! Receives (ATHAPASCAN-0 report, sections 5.2 and 5.3).
//!
//! A recording logs the source and tag that a wildcard matched. A replay posts the receive with that source and tag, so
//! it gets the same message: MPI delivers the messages of one sender in order.

use super::buffers::Span;
use super::call::Call;
use super::library::{self, Helper, Library, Status, out};
use super::requests::{self, Operation, Request};
use super::{chaos, divergence, lifecycle, log, posting, request_calls, role};
use crate::gaps::{self, Route};
use crate::{choices, late_receive, pending};
use relive_mpi_table::{Argument, Form};
use relive_rt::state::thread;
use relive_trace::mpi::Envelope;
use relive_trace::mpi::entry::{Entry, Post};

/// Where a function has the arguments of its receive, in the order of `MPI_Recv`: buffer, count, datatype, source, tag
/// and communicator. The status or the request follows the communicator.
pub(super) type Positions = [Argument; 6];

const OF_RECV: Positions = [0, 1, 2, 3, 4, 5];
pub(super) const OF_SENDRECV: Positions = [5, 6, 7, 8, 9, 10];
pub(super) const OF_REPLACE: Positions = [0, 1, 2, 5, 6, 7];
/// The largest tag that every implementation allows.
pub(super) const UNUSED_TAG: usize = 32767;

/// The messages that a receive or a probe accepts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pattern {
    pub(super) source: i32,
    pub(super) tag: i32,
    pub(super) communicator: usize,
    /// While the message of a wildcard is not yet logged: the thread that posted it, and the post's number.
    wildcard: Option<(u32, u64)>,
}

impl Pattern {
    /// The pattern whose source is the argument `at`; the tag and the communicator follow.
    #[inline]
    pub(super) fn of(call: &Call<'_>, at: Argument) -> Self {
        Self { source: call.int(at), tag: call.int(at + 1), communicator: call.handle(at + 2), wildcard: None }
    }

    #[inline]
    pub(super) fn is_wildcard(&self, library: &Library) -> bool {
        self.source == library.abi.any_source || self.tag == library.abi.any_tag && self.source != library.abi.proc_null
    }

    fn accepts(&self, found: Envelope, library: &Library) -> bool {
        [library.abi.any_source, found.source].contains(&self.source)
            && [library.abi.any_tag, found.tag].contains(&self.tag)
    }

    /// Numbers the post if it is a wildcard. Returns the source and tag to pass to the library.
    #[inline(always)]
    pub(super) fn post(&mut self, call: &Call<'_>) -> [usize; 2] {
        let mut wanted = Envelope { source: self.source, tag: self.tag };
        if self.is_wildcard(call.library) {
            let given = choices::next_source();
            let (number, recorded) = log::next_wildcard();
            if !role().follows() {
                self.wildcard = Some((thread::current().index.get(), number));
                // A non-blocking probe has already chosen a message.
                if self.source == call.library.abi.any_source && call.target.flag.is_none() {
                    wanted.source = given.or_else(|| chaos::source(call.library, self)).unwrap_or(self.source);
                }
            }
            // A receive that was still pending when its process died stays a wildcard.
            if let Some(recorded) = recorded {
                if !self.accepts(recorded, call.library) {
                    divergence::other_message(call.signature(), recorded, call.pc);
                }
                wanted = recorded;
            }
        }
        [wanted.source as usize, wanted.tag as usize]
    }

    /// Logs the message in `status` if this is a wildcard.
    #[inline(always)]
    pub(super) unsafe fn resolve(&mut self, library: &Library, status: usize) -> Option<Envelope> {
        // SAFETY: the library has filled the status.
        let found = unsafe { library.envelope(status) };
        if let (Some((owner, number)), Some(found)) = (self.wildcard.take(), found) {
            log::append(&Entry::Match(post_of(owner, number), found));
        }
        found
    }

    /// Called when the post has matched the message in `status`. `posted` is its position in the order of posts.
    ///
    /// An earlier wildcard receive that accepts this message must have matched another one. The process may die before
    /// it completes that receive, and a replay must still give it its message. So the recording queries it now.
    #[inline]
    pub(super) unsafe fn matched(&mut self, library: &Library, status: usize, posted: u64) {
        // SAFETY: the library has filled the status.
        let Some(found) = (unsafe { self.resolve(library, status) }) else { return };
        // Another thread could free such a request meanwhile.
        if posting::is_concurrent() {
            return;
        }
        let competes =
            |it: &Receive| it.pattern.communicator == self.communicator && it.pattern.accepts(found, library);
        log_known_outcomes(library, &requests::unresolved_before(posted, competes));
    }
}

/// Logs the outcome of each of these receives that has one. No other thread may complete them meanwhile.
#[inline]
pub(super) fn log_known_outcomes(library: &Library, handles: &[usize]) {
    for &handle in handles {
        let Some(mut taken) = requests::take(handle, u64::MAX) else { continue };
        if !(taken.request.is_persistent && library.query_ends_persistent_request()) {
            // SAFETY: the table holds only requests that the program has not completed.
            unsafe { log_outcome_if_known(library, handle, &mut taken.request) };
        }
        taken.put_back();
    }
}

fn post_of(owner: u32, number: u64) -> Post {
    Post { owner: (owner != thread::current().index.get()).then_some(owner), number }
}

/// A non-blocking or persistent receive.
#[derive(Debug)]
pub(super) struct Receive {
    pub(super) pattern: Pattern,
    pub(super) span: Span,
    /// The datatype for a substitute. In a replay it is our own copy, because the program may free its datatype.
    pub(super) datatype: usize,
    /// Until its cancellation is logged: the thread that posted it, and its number among that thread's receives.
    number: Option<(u32, u64)>,
    /// In a replay: it was cancelled in the recording.
    pub(super) will_be_cancelled: bool,
}

impl Receive {
    #[inline]
    pub(super) fn awaits_match(&self) -> bool {
        self.pattern.wildcard.is_some()
    }

    /// Numbers the post. Returns the source, tag and communicator to pass to the library.
    #[inline]
    pub(super) unsafe fn post(&mut self, call: &Call<'_>) -> [usize; 3] {
        let [source, tag] = self.pattern.post(call);
        let (number, was_cancelled) = log::next_receive();
        (self.number, self.will_be_cancelled) = (Some((thread::current().index.get(), number)), was_cancelled);
        let communicator = self.pattern.communicator;
        // A receive from the rank itself gets no message, so its cancellation succeeds again.
        match (was_cancelled, lifecycle::has_world()) {
            (false, _) => [source, tag, communicator],
            (true, true) => [0, UNUSED_TAG, call.library.comm_self],
            (true, false) => {
                // SAFETY: the program's communicator.
                [unsafe { call.library.ask(Helper::CommRank, communicator) } as usize, UNUSED_TAG, communicator]
            }
        }
    }

    /// Logs the cancellation, if the complete `status` shows one. Returns whether it does.
    pub(super) unsafe fn note_cancellation(&mut self, library: &Library, status: usize) -> bool {
        // SAFETY: the library has filled the status.
        let is_cancelled = unsafe { library.ask(Helper::TestCancelled, status) } != 0;
        if is_cancelled && let Some((owner, number)) = self.number.take() {
            self.pattern.wildcard = None;
            log::append(&Entry::Cancelled(post_of(owner, number)));
        }
        is_cancelled
    }
}

/// Logs the outcome of a receive if that is already known, without completing it. Returns whether it is.
pub(super) unsafe fn log_outcome_if_known(library: &Library, handle: usize, request: &mut Request) -> bool {
    let (mut flag, mut status) = (0i32, Status::default());
    // SAFETY: the caller passes a valid request.
    unsafe {
        library.call(Helper::GetStatus, [request.substitute.unwrap_or(handle), out(&mut flag), out(&mut status)]);
        if let (1.., Operation::Receive(receive)) = (flag, &mut request.operation)
            && !(request.is_cancelling && receive.note_cancellation(library, out(&mut status)))
        {
            receive.pattern.resolve(library, out(&mut status));
        }
    }
    flag != 0
}

/// `MPI_Recv`, `MPI_Irecv` and `MPI_Recv_init`.
#[inline]
pub(super) unsafe fn receive(call: &mut Call<'_>, form: Form) -> i32 {
    let library = call.library;
    // SAFETY: the arguments are those of these functions.
    unsafe {
        if form != Form::Blocking {
            return create(call, form == Form::Persistent);
        }
        if !posting::is_concurrent() && !library::yields() && !pending::has_any() {
            return blocking(call, OF_RECV, |call, _| call.real());
        }
        blocking(call, OF_RECV, |call, _| {
            let mut request = 0usize;
            match posting::in_order(call, |call| start(call, OF_RECV, &mut request)) {
                0 => pending::wait(library, &mut request, call.arguments[6]),
                error => error,
            }
        })
    }
}

/// A blocking call with a receive at `positions`, which `carry_out` performs with [`Call::arguments`].
#[inline]
pub(super) unsafe fn blocking(
    call: &mut Call<'_>,
    at: Positions,
    carry_out: impl FnOnce(&mut Call<'_>, &mut Pattern) -> i32,
) -> i32 {
    let mut pattern = Pattern::of(call, at[3]);
    [call.arguments[usize::from(at[3])], call.arguments[usize::from(at[4])]] = pattern.post(call);
    let mut own = Status::default();
    // SAFETY: the arguments are valid, and the library fills the status.
    unsafe {
        let status = call.status(at[5] + 1, &mut own);
        let error = carry_out(call, &mut pattern);
        // The call may have been made as `MPI_Irecv`, whose status lacks these values in MPICH 4.
        if error == 0 && pattern.source == call.library.abi.proc_null {
            (&mut *call.library.fields(status))[..2].copy_from_slice(&[pattern.source, call.library.abi.any_tag]);
        }
        pattern.matched(call.library, status, u64::MAX);
        if call.library.envelope(status).is_some() {
            Span::of(call, at[0], at[1], at[2]).on(Route::through(call, at[5], 0)).received(call, status, error);
        }
        error
    }
}

/// Posts the receive of a blocking call as a non-blocking one.
pub(super) unsafe fn start(call: &Call<'_>, at: Positions, request: &mut usize) -> i32 {
    let [buffer, count, datatype, source, tag, communicator] = at.map(|at| call.arguments[usize::from(at)]);
    let helper = if call.target.entry.is_large { Helper::IrecvLarge } else { Helper::Irecv };
    // SAFETY: the program's arguments.
    unsafe { call.library.call(helper, [buffer, count, datatype, source, tag, communicator, out(request)]) }
}

/// `MPI_Irecv` and `MPI_Recv_init`.
#[inline]
unsafe fn create(call: &mut Call<'_>, is_persistent: bool) -> i32 {
    let (library, pattern) = (call.library, Pattern::of(call, 3));
    let mut receive = Receive { pattern, span: Span::EMPTY, datatype: 0, number: None, will_be_cancelled: false };
    // SAFETY: the arguments are those of these functions.
    unsafe {
        let error = if is_persistent {
            call.real()
        } else {
            let is_late = late_receive::is_chosen(call, &receive.pattern);
            let wanted = receive.post(call);
            if is_late {
                return late_receive::hold_back(call, receive);
            }
            call.arguments[3..6].copy_from_slice(&wanted);
            posting::in_order(call, |call| call.real())
        };
        if error != 0 {
            return error;
        }
        receive.span = Span::of(call, 0, 1, 2).on(Route::through(call, 5, 0));
        if is_persistent && role().follows() {
            library.call(Helper::TypeContiguous, [1, call.word(2), out(&mut receive.datatype)]);
            library.call(Helper::TypeCommit, [out(&mut receive.datatype)]);
        }
        request_calls::created(call, 6, Request::new(Operation::Receive(receive), is_persistent));
    }
    0
}

/// `MPI_Mrecv` and `MPI_Imrecv`. The probe has decided which message they get.
pub(super) unsafe fn matched(call: &mut Call<'_>, form: Form) -> i32 {
    let mut own = Status::default();
    // SAFETY: the arguments are those of these functions.
    unsafe {
        let status = (form == Form::Blocking).then(|| call.status(4, &mut own));
        let message = (gaps::are_left() && call.word(3) != 0).then(|| call.library.read_handle(call.word(3)));
        let route = message.and_then(gaps::take_message).map(Route::among);
        let error = call.real();
        match status {
            Some(status) if call.library.envelope(status).is_some() => {
                Span::of(call, 0, 1, 2).on(route).received(call, status, error);
            }
            None if error == 0 => {
                let request = Request::new(Operation::Matched(Span::of(call, 0, 1, 2).on(route)), false);
                request_calls::created(call, 4, request);
            }
            _ => {}
        }
        error
    }
}
