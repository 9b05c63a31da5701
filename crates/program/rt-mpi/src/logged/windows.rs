//! Describes the calls on windows and files in the event log. Each of these has the members of the communicator from
//! which it was made, and collective operations of its own.

use super::note;
use crate::call::Call;
use relive_eventlog::Op;
use relive_mpi_table::{Argument, Family};

/// The arguments with the communicator and the new handle, if the function creates a window or a file.
fn creator(name: &str) -> Option<(Argument, Argument)> {
    match name {
        "Win_create" => Some((4, 5)),
        "Win_allocate" | "Win_allocate_shared" => Some((3, 5)),
        "Win_create_dynamic" => Some((1, 2)),
        "File_open" => Some((0, 4)),
        _ => None,
    }
}

fn is_collective_on_file(name: &str) -> bool {
    const OTHERS: [&str; 7] =
        ["preallocate", "seek_shared", "set_atomicity", "set_info", "set_size", "set_view", "sync"];
    name.strip_prefix("File_").is_some_and(|verb| {
        let moves_data = verb.starts_with("read") || verb.starts_with("write");
        moves_data && (verb.ends_with("_all") || verb.ends_with("_ordered")) || OTHERS.contains(&verb)
    })
}

/// Logs what the call may wait for, if it is on a window or a file.
///
/// # Safety
/// The arguments must be valid for the function.
pub(super) unsafe fn describe(call: &Call<'_>) {
    let name = call.target.entry.function.name;
    let collective = |handle| note(Op::MpiCollective, handle, 0, 0);
    let epoch = |window: Argument, target: Option<Argument>, is_exclusive: bool| {
        let target = target.map(|at| call.int(at));
        if target.is_none_or(|target| target >= 0) {
            note(Op::MpiEpoch, call.handle(window), target.map_or(0, |it| it as usize + 1), is_exclusive.into());
        }
    };
    match name {
        "Win_fence" => collective(call.handle(1)),
        // SAFETY: the argument points to the handle.
        "Win_free" | "File_close" if call.word(0) != 0 => collective(unsafe { call.library.read_handle(call.word(0)) }),
        "Win_lock" => epoch(3, Some(1), call.int(0) == exclusive_lock(call.library.family)),
        "Win_unlock" | "Win_flush" | "Win_flush_local" => epoch(1, Some(0), false),
        "Win_lock_all" => epoch(1, None, false),
        "Win_post" | "Win_start" => epoch(2, None, false),
        "Win_unlock_all" | "Win_flush_all" | "Win_flush_local_all" | "Win_complete" | "Win_wait" => {
            epoch(0, None, false);
        }
        _ if is_collective_on_file(name) => collective(call.handle(0)),
        _ => creator(name).into_iter().for_each(|(communicator, _)| collective(call.handle(communicator))),
    }
}

/// The value of `MPI_LOCK_EXCLUSIVE`.
fn exclusive_lock(family: Family) -> i32 {
    match family {
        Family::OpenMpi => 1,
        Family::Mpich => 234,
        Family::Standard => 301,
    }
}

/// Logs the members of the window or file that the call has created, if any.
///
/// # Safety
/// The call must have succeeded.
pub(super) unsafe fn describe_created(call: &Call<'_>) {
    if let Some((communicator, created)) = creator(call.target.entry.function.name) {
        // SAFETY: the call has stored the handle.
        let created = unsafe { call.library.read_handle(call.word(created)) };
        note(Op::MpiCommunicator, created, call.handle(communicator), 0);
    }
}
