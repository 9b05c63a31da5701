//! `--chaos`: posts a wildcard `MPI_Irecv` late, so that it can match a message that is sent after the next barrier.
//! The same happens when the earlier messages are slow, because a barrier does not force a match.
//!
//! The program gets an inactive persistent request as a placeholder. Calls see the real request in its place.

use crate::buffers::Span;
use crate::call::Call;
use crate::library::{self, Helper, Library, out};
use crate::receive::{Pattern, Receive};
use crate::requests::{self, Operation, Request};
use crate::target::Target;
use crate::{chaos, choices, lifecycle, posting};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::sync::atomic::{AtomicUsize, Ordering};
use relive_mpi_table::{Class, Completion, Form, Scope};
use relive_sys::interpose::stubs::Arguments;
use relive_sys::sync::lock::Lock;

/// A barrier that takes more milliseconds may be waiting for a send that needs the receive. So the receive is then
/// posted.
const BARRIER_ROUNDS: u32 = 50;
/// The milliseconds in which later messages may arrive before the receive is posted.
const ARRIVAL_ROUNDS: u32 = 10;

struct HeldBack {
    placeholder: usize,
    receive: Receive,
}

static HELD_BACK: Lock<Option<HeldBack>> = Lock::new(None);
/// The real requests, by their placeholders.
static POSTED: Lock<BTreeMap<usize, usize>> = Lock::new(BTreeMap::new());

/// Whether this `MPI_Irecv` is to be posted late. That gets rarer as the run goes on, because it takes time.
pub(super) fn is_chosen(call: &Call<'_>, pattern: &Pattern) -> bool {
    static CANDIDATES: AtomicUsize = AtomicUsize::new(0);
    chaos::varies_matches()
        && pattern.source == call.library.abi.any_source
        && !posting::is_multiple()
        && !call.target.entry.is_large
        && choices::next_source().is_none()
        && chaos::random(8 + CANDIDATES.fetch_add(1, Ordering::Relaxed)) < 6
}

/// Gives the program a placeholder for its `MPI_Irecv`.
///
/// # Safety
/// The arguments must be valid for the function.
pub(super) unsafe fn hold_back(call: &Call<'_>, mut receive: Receive) -> i32 {
    // SAFETY: `MPI_Recv_init` has the same arguments, and checks them.
    unsafe {
        let error = library::invoke(call.library.function("Recv_init", false), call.given).word as i32;
        if error == 0 {
            receive.span = Span::of(call, 0, 1, 2);
            let earlier =
                HELD_BACK.lock().replace(HeldBack { placeholder: call.library.read_handle(call.word(6)), receive });
            assert!(earlier.is_none(), "a receive is posted before the next one");
        }
        error
    }
}

fn post(library: &Library) {
    let Some(HeldBack { placeholder, receive }) = HELD_BACK.lock().take() else { return };
    (0..ARRIVAL_ROUNDS).for_each(|_| lifecycle::make_progress());
    let Receive { pattern, span, .. } = &receive;
    let source = chaos::source(library, pattern).unwrap_or(pattern.source);
    let mut real = 0usize;
    let arguments = [
        span.address,
        span.count,
        span.datatype,
        source as usize,
        pattern.tag as usize,
        pattern.communicator,
        out(&mut real),
    ];
    // SAFETY: the library has accepted these arguments, and no call that could free one has come since.
    unsafe { library.call(Helper::Irecv, arguments) };
    requests::post(real, Box::new(Request::new(Operation::Receive(receive), false)));
    POSTED.lock().insert(placeholder, real);
}

/// Posts the receive, unless it can wait until after this call.
///
/// # Safety
/// The arguments must be valid for the function.
unsafe fn before_call(target: &Target, given: &Arguments) {
    let (library, function) = (target.library, target.entry.function);
    let communicator = match function.name {
        _ if !chaos::varies_matches() => return,
        "Barrier" => 0,
        "Allreduce" => 5,
        "Allgather" | "Alltoall" => 6,
        "Wtime" | "Comm_rank" | "Comm_size" => return,
        _ if matches!(function.class, Class::Send { form: Form::Nonblocking, .. }) => return,
        _ => return post(library),
    };
    // All ranks make this barrier. Once it is complete, the call itself cannot wait for a send.
    let (mut request, mut is_complete) = (0usize, 0i32);
    // SAFETY: the library checks the communicator, and has made the request.
    unsafe {
        if library.call(Helper::Ibarrier, [given[communicator], out(&mut request)]) != 0 {
            return;
        }
        for _ in 0..if HELD_BACK.lock().is_some() { BARRIER_ROUNDS } else { 0 } {
            library.call(Helper::Test, [out(&mut request), out(&mut is_complete), library.abi.status_ignore]);
            if is_complete != 0 {
                return;
            }
            lifecycle::pause();
        }
        post(library);
        library.wait(out(&mut request), library.abi.status_ignore);
    }
}

/// The request that `handle` stands for.
fn real_request(handle: usize) -> usize {
    POSTED.lock().get(&handle).copied().unwrap_or(handle)
}

/// Carries the call out with the real requests.
///
/// # Safety
/// The arguments must be valid for the function.
#[cold]
pub(super) unsafe fn around<'a>(call: &mut Call<'a>, carry_out: unsafe fn(&mut Call<'a>) -> usize) -> usize {
    let library = call.library;
    // SAFETY: the program passes this many handles there.
    unsafe {
        before_call(call.target, call.given);
        let (count, array) = match call.target.class() {
            Class::Complete(Scope::One, Completion::Query) => {
                call.arguments[0] = real_request(call.handle(0));
                (0, 0)
            }
            Class::Complete(Scope::One, _) | Class::Cancel | Class::FreeRequest => (1, call.word(0)),
            Class::Complete(..) => (call.int(0).max(0) as usize, call.word(1)),
            _ => (0, 0),
        };
        let mut replaced = Vec::new();
        for address in (0..if array == 0 { 0 } else { count }).map(|index| library.element(array, index)) {
            let placeholder = library.read_handle(address);
            if real_request(placeholder) != placeholder {
                library.write_handle(address, real_request(placeholder));
                replaced.push((address, placeholder));
            }
        }
        let result = carry_out(call);
        for (address, mut placeholder) in replaced {
            if library.read_handle(address) == library.request_null {
                POSTED.lock().remove(&placeholder);
                library.call(Helper::RequestFree, [out(&mut placeholder)]);
            } else {
                library.write_handle(address, placeholder);
            }
        }
        result
    }
}
