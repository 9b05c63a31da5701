//! The Wait, Test and `MPI_Request_get_status` families (ATHAPASCAN-0 report, section 5.4).
//!
//! A recording logs which requests of an array were completed. A replay waits for exactly those. Tests that failed
//! never come here in a replay.

use super::call::{self, Call};
use super::library::{self, Helper};
use super::requests::{self, Operation, Taken};
use super::{chaos, divergence, log, per_thread, request_calls, role, windows};
use crate::{choices, pending};
use alloc::vec::Vec;
use relive_mpi_table::{Abi, Completion, Scope};
use relive_trace::control::rank::likely;
use relive_trace::mpi::entry::Entry;

/// The arguments of a completion call, by their meaning.
#[derive(Debug)]
struct Set {
    scope: Scope,
    completion: Completion,
    count: usize,
    /// The array of requests; 0 for `MPI_Request_get_status`, which takes its request by value.
    array: usize,
    /// The position of the status, or of the array of statuses.
    status_at: usize,
    /// The handles as they were before the call.
    handles: Vec<usize>,
    /// Statuses of our own, if the program ignores them.
    statuses: Vec<u64>,
}

impl Set {
    #[inline]
    unsafe fn of(call: &mut Call<'_>, scope: Scope, completion: Completion) -> Self {
        let (library, has_flag) = (call.library, usize::from(completion != Completion::Wait));
        let (count, array, status_at) = match scope {
            Scope::One => (1, if completion == Completion::Query { 0 } else { call.word(0) }, 1 + has_flag),
            Scope::Any => (call.int(0), call.word(1), 3 + has_flag),
            Scope::Some => (call.int(0), call.word(1), 4),
            Scope::All => (call.int(0), call.word(1), 2 + has_flag),
        };
        let (mut handles, mut statuses) = per_thread().scratch.take();
        handles.clear();
        if scope == Scope::One && completion == Completion::Query {
            handles.push(library.handle(call.arguments[0]));
        } else if array != 0 {
            // SAFETY: the program's array.
            handles.extend(
                (0..count.max(0) as usize).map(|at| unsafe { library.read_handle(library.element(array, at)) }),
            );
        }
        let count = handles.len();
        if call.given[status_at] == library.abi.status_ignore {
            let wanted = if scope == Scope::Any { 1 } else { count.max(1) } * Abi::STATUS_BYTES_MAX / 8;
            statuses.resize(statuses.len().max(wanted), 0);
            call.arguments[status_at] = statuses.as_mut_ptr().expose_provenance();
        }
        Self { scope, completion, count, array, status_at, handles, statuses }
    }

    fn status(&self, call: &Call<'_>, number: usize) -> usize {
        call.arguments[self.status_at] + number * call.library.abi.status_bytes
    }

    /// How many requests the call has completed.
    unsafe fn completed(&self, call: &Call<'_>) -> usize {
        // SAFETY: the call has written its index or its count.
        let third = || unsafe { *call.pointer::<i32>(2) };
        match self.scope {
            Scope::One | Scope::All => self.count,
            Scope::Any => usize::from((0..self.count as i32).contains(&third())),
            Scope::Some => third().clamp(0, self.count as i32) as usize,
        }
    }

    /// Where the index of the completed request with this number is stored; null if it is the number itself.
    fn index_slot(&self, call: &Call<'_>, number: usize) -> *mut i32 {
        match self.scope {
            Scope::One | Scope::All => core::ptr::null_mut(),
            Scope::Any => call.pointer(2),
            Scope::Some => call.pointer::<i32>(3).wrapping_add(number),
        }
    }

    unsafe fn index(&self, call: &Call<'_>, number: usize) -> usize {
        // SAFETY: the call has written the index.
        unsafe { self.index_slot(call, number).as_ref() }.map_or(number, |&index| index as usize)
    }
}

/// Handles any call of these families.
#[inline]
pub(super) unsafe fn complete(call: &mut Call<'_>, scope: Scope, completion: Completion) -> i32 {
    // SAFETY: the arguments are those of a function with this scope and completion.
    unsafe {
        let set = Set::of(call, scope, completion);
        let limit = requests::now();
        let error = if role().follows() { Some(replay(call, &set)) } else { record(call, &set) };
        // A null status is an error, but an empty array of statuses may be null.
        let has_statuses = call.arguments[set.status_at] != 0 || error == Some(0) && set.count == 0;
        if has_statuses && let Some(error) = error {
            account(call, &set, limit, error);
        }
        per_thread().scratch.set((set.handles, set.statuses));
        error.unwrap_or(0)
    }
}

/// Makes the call and logs its indices. `None` if it is a test that failed.
#[inline]
unsafe fn record(call: &mut Call<'_>, set: &Set) -> Option<i32> {
    // SAFETY: the arguments are valid, and the call writes its outputs.
    unsafe {
        if set.completion == Completion::Wait {
            pending::before_wait(call.library, &set.handles, set.scope);
        }
        let error = complete_random(call, set).unwrap_or_else(|| call.real());
        if let Some(flag) = call.target.flag {
            if error == 0 && *call.pointer::<i32>(flag) == 0 {
                call.failed();
                pending::after_failed_test(call.library, &set.handles);
                return None;
            }
            call.passed();
        }
        if matches!(set.scope, Scope::Any | Scope::Some) {
            let completed = set.completed(call);
            if set.scope == Scope::Any && completed == 1 {
                choices::count_completion();
            }
            if set.scope == Scope::Some || completed == 0 {
                log::append(&Entry::Index((completed > 0).then_some(completed as u32)));
            }
            (0..completed).for_each(|number| log::append(&Entry::Index(Some(set.index(call, number) as u32))));
        }
        Some(error)
    }
}

/// Under `--chaos`, makes the call with only one of the requests that are complete. Returns its error code if it has.
#[inline]
unsafe fn complete_random(call: &mut Call<'_>, set: &Set) -> Option<i32> {
    if !matches!(set.scope, Scope::Any | Scope::Some) || set.completion == Completion::Query {
        return None;
    }
    // SAFETY: the arguments are valid, and the call writes its outputs.
    unsafe {
        let given = choices::next_index().filter(|&index| index < set.count);
        let index = given.or_else(|| chaos::request(call, &set.handles))?;
        if set.scope != Scope::Any {
            return None;
        }
        call.arguments[..2].copy_from_slice(&[1, call.library.element(set.array, index)]);
        let error = call.real();
        call.arguments[..2].copy_from_slice(&call.given[..2]);
        if call.target.flag.is_some_and(|flag| *call.pointer::<i32>(flag) == 0) {
            return Some(error);
        }
        // An inactive persistent request looks complete too.
        if set.completed(call) == 0 {
            return None;
        }
        *set.index_slot(call, 0) = index as i32;
        Some(error)
    }
}

/// The next recorded index or count, which must be less than `limit`. `None` if no request was active, or if the call
/// never returned.
fn recorded_index(call: &Call<'_>, limit: usize) -> Option<usize> {
    let described = divergence::Described(call.signature());
    let index =
        log::take(&described, call.pc, |entry| if let Entry::Index(index) = entry { Some(index) } else { None })??;
    if index as usize >= limit {
        divergence::diverge(
            likely::CALLS,
            call.pc,
            format_args!("{described} has fewer requests than in the recording"),
        );
    }
    Some(index as usize)
}

/// Waits for the requests that the call completed in the recording.
unsafe fn replay(call: &mut Call<'_>, set: &Set) -> i32 {
    let library = call.library;
    // SAFETY: the arguments are valid.
    unsafe {
        let completed = match set.scope {
            Scope::All if set.completion != Completion::Query => return wait_for_all(call, set),
            Scope::One | Scope::All => Some(set.count),
            Scope::Any => Some(1),
            Scope::Some => recorded_index(call, set.count + 1),
        };
        let Some(completed) = completed else { return call.real() };
        let mut errors = Vec::new();
        for number in 0..completed {
            let slot = set.index_slot(call, number);
            let index = if slot.is_null() { Some(number) } else { recorded_index(call, set.count) };
            let Some(index) = index else { return call.real() };
            if !slot.is_null() {
                *slot = index as i32;
            }
            match wait_for(call, set, index, set.status(call, number)) {
                0 => {}
                error => errors.push((number, error)),
            }
        }
        if let Some(flag) = call.target.flag.or((set.scope == Scope::Some).then_some(2)) {
            *call.pointer::<i32>(flag) = if set.scope == Scope::Some { completed as i32 } else { 1 };
        }
        if errors.is_empty() || matches!(set.scope, Scope::One | Scope::Any) {
            return errors.first().map_or(0, |&(_, error)| error);
        }
        for number in 0..completed {
            let error = errors.iter().find(|failed| failed.0 == number).map_or(0, |failed| failed.1);
            (*library.fields(set.status(call, number)))[2] = error;
        }
        library.abi.err_in_status
    }
}

unsafe fn wait_for(call: &Call<'_>, set: &Set, index: usize, status: usize) -> i32 {
    let (library, handle) = (call.library, set.handles[index]);
    // SAFETY: a request of the program, or its substitute.
    unsafe {
        match (set.completion, request_calls::substitute_of(handle)) {
            (Completion::Query, substitute) => {
                library::poll(|flag| library.call(Helper::GetStatus, [substitute.unwrap_or(handle), flag, status]))
            }
            (_, Some(mut substitute)) => library.wait(library::out(&mut substitute), status),
            (_, None) => library.wait(library.element(set.array, index), status),
        }
    }
}

unsafe fn wait_for_all(call: &Call<'_>, set: &Set) -> i32 {
    let library = call.library;
    let substituted =
        |(index, &handle)| Some((library.element(set.array, index), handle, request_calls::substitute_of(handle)?));
    let substitutes: Vec<_> = set.handles.iter().enumerate().filter_map(substituted).collect();
    let (count, statuses) = (call.word(0), set.status(call, 0));
    // SAFETY: the program's array, which holds its own handles again when the call returns.
    unsafe {
        for &(address, _, substitute) in &substitutes {
            library.write_handle(address, substitute);
        }
        let error = if library::yields() {
            library::poll(|flag| library.call(Helper::Testall, [count, set.array, flag, statuses]))
        } else {
            library.call(Helper::Waitall, [count, set.array, statuses])
        };
        for &(address, handle, _) in &substitutes {
            library.write_handle(address, handle);
        }
        if let Some(flag) = call.target.flag {
            *call.pointer::<i32>(flag) = 1;
        }
        error
    }
}

/// Handles each completed request, and notes what the call wrote.
#[inline]
unsafe fn account(call: &mut Call<'_>, set: &Set, limit: u64, error: i32) {
    let (library, abi) = (call.library, call.library.abi);
    // SAFETY: the call has written its outputs.
    unsafe {
        let completed = set.completed(call);
        for number in 0..completed {
            let (index, status) = (set.index(call, number), set.status(call, number));
            let has_own_error = error == abi.err_in_status && matches!(set.scope, Scope::Some | Scope::All);
            let error = if has_own_error { (*library.fields(status))[2] } else { error };
            let handle = set.handles[index];
            if handle == library.request_null || has_own_error && error == abi.err_pending {
                continue;
            }
            if let Some(taken) = requests::take(handle, limit) {
                finished(call, taken, set.completion, status, error);
            }
            if set.completion != Completion::Query {
                call.wrote(library.element(set.array, index), abi.handle_bytes);
            }
        }
        if role().stores() {
            let third = matches!(set.scope, Scope::Any | Scope::Some).then_some(2);
            call.target.flag.into_iter().chain(third).for_each(|at| call.wrote(call.word(at), size_of::<i32>()));
            if set.scope == Scope::Some {
                call.wrote(call.word(3), completed * size_of::<i32>());
            }
            if call.given[set.status_at] != abi.status_ignore {
                let statuses = if set.scope == Scope::Any { 1 } else { completed };
                call.wrote(call.given[set.status_at], statuses * abi.status_bytes);
            }
        }
    }
}

/// Handles a request that has completed with this status and error code.
#[inline]
unsafe fn finished(call: &mut Call<'_>, mut taken: Taken, completion: Completion, status: usize, error: i32) {
    let (library, request) = (call.library, &mut *taken.request);
    call.repeats_delivery = core::mem::replace(&mut request.is_delivered, request.is_active);
    // SAFETY: the library has filled the status and the buffers.
    unsafe {
        match &mut request.operation {
            _ if !request.is_active => {}
            Operation::Send if request.is_cancelling && library.ask(Helper::TestCancelled, status) != 0 => {
                call::refuse(&"a send that MPI_Cancel has cancelled", "its message might be delivered", call.pc);
            }
            Operation::Send => {}
            Operation::Receive(receive) => {
                if !(request.is_cancelling && receive.note_cancellation(library, status)) {
                    receive.pattern.matched(library, status, request.posted);
                    receive.span.received(call, status, error);
                }
            }
            Operation::Matched(span) => span.received(call, status, error),
            Operation::Other(spans) => {
                for span in &*spans {
                    span.filled(call);
                }
                windows::request_completed(spans);
            }
        }
    }
    call.repeats_delivery = false;
    if completion != Completion::Query {
        request_calls::deactivate(request);
    }
    if completion == Completion::Query || request.is_persistent {
        taken.put_back();
    }
}
