//! Describes MPI calls in the event log.
//!
//! The records repeat the arguments: peers, tags, communicators and requests. The launcher matches sends with receives,
//! and takes the sources of wildcards from the trace. So this works whether or not the library runs in the replay.

pub(super) mod sizes;
mod windows;

use super::call::Call;
use super::library::{Helper, Library, out};
use super::receive::{OF_REPLACE, OF_SENDRECV};
use super::{Role, posting, role};
use alloc::vec::Vec;
use relive_eventlog::{Op, Record};
use relive_mpi_table::{Argument, Class, Completion, Output, Ranks, Scope, Start};
use relive_rt::state::thread;
use relive_rt_eventlog::{self as event_log, append_note};

/// The functions that create a communicator from the one in their first argument, and whether it has the same members.
const CREATORS: [(&str, bool); 14] = [
    ("Intercomm_merge", false),
    ("Comm_dup", true),
    ("Comm_dup_with_info", true),
    ("Comm_idup", true),
    ("Comm_idup_with_info", true),
    ("Comm_create", false),
    ("Comm_create_group", false),
    ("Comm_split", false),
    ("Comm_split_type", false),
    ("Cart_create", false),
    ("Cart_sub", false),
    ("Graph_create", false),
    ("Dist_graph_create", false),
    ("Dist_graph_create_adjacent", false),
];

/// A call that is being logged.
#[derive(Debug)]
pub(super) struct Logged {
    stamp: u64,
    /// The thread's time before the call that no record has yet.
    before: (u64, u64),
    /// The requests that the call may complete, which it overwrites.
    awaited: Vec<usize>,
}

/// Whether the call is described before it runs, because it may never return. The others are described afterwards, when
/// their request is known, and a test only if it has succeeded.
fn may_block(call: &Call<'_>) -> bool {
    call.target.may_block()
}

/// Starts to log the call, if this replay writes a log.
///
/// # Safety
/// The arguments must be valid for the function.
#[inline]
pub(super) unsafe fn begin(call: &Call<'_>) -> Option<Logged> {
    let thread = event_log::logging_thread()?;
    if !crate::steps::applies(call) {
        return None;
    }
    // SAFETY: guaranteed by the caller.
    unsafe {
        let mut logged =
            Logged { stamp: event_log::stopwatch(thread).pause(), before: (0, 0), awaited: requests_of(call) };
        if may_block(call) {
            logged.describe(call);
        }
        let stopwatch = event_log::stopwatch(thread::current());
        logged.before = stopwatch.exchange((0, 0));
        stopwatch.resume();
        Some(logged)
    }
}

/// The requests that the call starts, completes or frees.
///
/// # Safety
/// The arguments must be valid for the function.
pub(super) unsafe fn requests_of(call: &Call<'_>) -> Vec<usize> {
    let (count, array) = match call.target.class() {
        Class::Complete(Scope::One, Completion::Query) => return alloc::vec![call.handle(0)],
        Class::Complete(Scope::One, _) | Class::Start | Class::FreeRequest => (1, call.word(0)),
        Class::Complete(..) | Class::StartAll => (call.int(0), call.word(1)),
        _ => (0, 0),
    };
    let indices = (0..count.max(0) as usize).filter(|_| array != 0);
    // SAFETY: the program has passed that many requests.
    indices.map(|index| unsafe { call.library.read_handle(call.library.element(array, index)) }).collect()
}

fn note(op: Op, object: usize, key: usize, detail: u64) {
    append_note(thread::current(), Record { object: object as u64, key: key as u64, detail, ..Record::new(op) });
}

impl Logged {
    /// Logs the end of the call.
    ///
    /// # Safety
    /// The call must have returned `result`.
    pub(super) unsafe fn end(self, call: &Call<'_>, result: usize) {
        let (has_succeeded, stopwatch) = (result as i32 == 0, event_log::stopwatch(thread::current()));
        stopwatch.pause();
        let (work, blocked) = stopwatch.exchange(self.before);
        // SAFETY: a call that has succeeded has written its outputs.
        unsafe {
            if !may_block(call) {
                if !has_succeeded || call.target.flag.is_some_and(|flag| *call.pointer::<i32>(flag) == 0) {
                    return event_log::stopwatch(thread::current()).resume();
                }
                self.describe(call);
            }
            if has_succeeded {
                for index in completed(call, self.awaited.len()) {
                    note(Op::MpiComplete, 0, 0, index as u64);
                }
                if !call.target.regroups && !call.description.is_empty() {
                    let object = call.first_step.get();
                    append_note(
                        thread::current(),
                        Record { object, payload: &call.description, ..Record::new(Op::MpiRegions) },
                    );
                }
                describe_communicator(call);
                describe_thread_level(call);
                windows::describe_created(call);
            }
        }
        note(Op::MpiSteps, call.first_step.get() as usize, call.last_step.get() as usize, 0);
        let record = Record { object: call.target.id.into(), detail: work + blocked, ..Record::new(Op::MpiCall) };
        event_log::log_completion(thread::current(), record, call.pc);
    }

    /// Logs the request and its parts.
    unsafe fn describe(&self, call: &Call<'_>) {
        let record = Record { stamp: self.stamp, object: call.target.id.into(), ..Record::new(Op::MpiCall) };
        event_log::log_request_at(thread::current(), record, call.pc);
        let request = |at: Argument| {
            // SAFETY: a call that creates a request is described after it has succeeded.
            if may_block(call) { 0 } else { unsafe { call.library.read_handle(call.word(at)) } }
        };
        let message = |op, [peer, tag, communicator]: [Argument; 3], request| {
            let (peer, tag) =
                (call.library.canonical_peer(call.word(peer)), call.library.canonical_tag(call.word(tag)));
            note(op, call.handle(communicator), request, u64::from(peer as u32) << 32 | u64::from(tag as u32));
        };
        let with_data = |op, [count, datatype, peer, tag, communicator]: [Argument; 5], request| {
            if call.int(peer) != call.library.abi.proc_null {
                // SAFETY: the program's arguments.
                unsafe { sizes::describe(call, count, datatype) };
            }
            message(op, [peer, tag, communicator], request);
        };
        match call.target.class() {
            Class::Send { .. } => with_data(Op::MpiSend, [1, 2, 3, 4, 5], request(6)),
            Class::Receive(_) => with_data(Op::MpiReceive, [1, 2, 3, 4, 5], request(6)),
            Class::Probe(_) | Class::MatchedProbe(_) => message(Op::MpiReceive, [0, 1, 2], 0),
            class @ (Class::SendReceive(_) | Class::SendReceiveReplace(_)) => {
                let [_, count, datatype, source, tag, communicator] =
                    if matches!(class, Class::SendReceive(_)) { OF_SENDRECV } else { OF_REPLACE };
                with_data(Op::MpiSend, [1, 2, 3, 4, communicator], request(communicator + 1));
                with_data(Op::MpiReceive, [count, datatype, source, tag, communicator], request(communicator + 1));
            }
            Class::Start | Class::StartAll => self.awaited.iter().for_each(|&it| note(Op::MpiStart, 0, it, 0)),
            Class::Complete(..) => {
                self.awaited.iter().for_each(|&it| note(Op::MpiAwait, 0, it, (it == call.library.request_null).into()));
            }
            Class::Init | Class::Finalize if !call.target.entry.function.name.starts_with("Session") => {
                note(Op::MpiCommunicator, call.library.comm_world, 0, 0);
                let payload = &relive_rt::state::control::control_block()
                    .rank
                    .number
                    .load(core::sync::atomic::Ordering::Relaxed)
                    .to_le_bytes();
                let object = call.library.comm_self as u64;
                append_note(thread::current(), Record { object, payload, ..Record::new(Op::MpiCommunicator) });
                note(Op::MpiCollective, call.library.comm_world, 0, 0);
            }
            class => {
                if let Some(communicator) = communicator_of_collective(call.target.entry.function.name, class) {
                    let request = if let Class::Request { request: at, .. } = class { request(at) } else { 0 };
                    // SAFETY: the program's arguments.
                    unsafe { sizes::describe_collective(call) };
                    note(Op::MpiCollective, call.handle(communicator), request, root_of(call));
                }
                // SAFETY: the program's arguments.
                unsafe { windows::describe(call) };
            }
        }
    }
}

/// The indices of the requests that a call has completed, out of the `given` ones.
///
/// # Safety
/// The call must have succeeded, and must be no test that has failed.
pub(super) unsafe fn completed(call: &Call<'_>, given: usize) -> Vec<usize> {
    let Class::Complete(scope, _) = call.target.class() else { return Vec::new() };
    // SAFETY: the call has written its index, or its count and that many indices.
    let index = |at, number| usize::try_from(unsafe { *call.pointer::<i32>(at).add(number) }).ok();
    match scope {
        Scope::One | Scope::All => (0..given).collect(),
        Scope::Any => index(2, 0).into_iter().collect(),
        Scope::Some => (0..index(2, 0).unwrap_or(0)).filter_map(|number| index(3, number)).collect(),
    }
}

/// Logs that the call has initialised MPI for one caller at a time, if it has.
unsafe fn describe_thread_level(call: &Call<'_>) {
    let is_multiple = match call.target.entry.function.name {
        "Init" => posting::is_multiple(),
        // SAFETY: the call has stored the level that it provides.
        "Init_thread" => call.library.abi.thread_multiple == unsafe { *call.pointer::<i32>(3) },
        _ => return,
    };
    if !is_multiple {
        note(Op::MpiSerialized, 0, 0, 0);
    }
}

/// The root of a collective operation plus one, or 0 if it has none.
fn root_of(call: &Call<'_>) -> u64 {
    match call.target.entry.function.collective_buffer().map(|buffer| buffer.ranks) {
        Some(Ranks::Root(at) | Ranks::Receivers(at) | Ranks::Others(at)) => call.int(at).max(0) as u64 + 1,
        Some(Ranks::All) | None => 0,
    }
}

/// The argument that holds the communicator, if the function is collective over all its members.
fn communicator_of_collective(name: &str, class: Class) -> Option<Argument> {
    if CREATORS.iter().any(|creator| creator.0 == name) {
        return (name != "Comm_create_group").then_some(0);
    }
    // The non-blocking form of a collective has the same arguments, and then its request.
    let blocking = match class {
        Class::Blocking => name,
        Class::Request { start: Start::Persistent, .. } => name.strip_suffix("_init")?,
        Class::Request { .. } => name.strip_prefix('I')?,
        _ => return None,
    };
    let nonblocking = alloc::format!("I{}", blocking.to_ascii_lowercase());
    match relive_mpi_table::find(nonblocking.as_bytes())?.function.class {
        Class::Request { request, .. } => Some(request - 1),
        _ => None,
    }
}

/// Logs the members of the communicator that the call has created, as far as they can be known.
unsafe fn describe_communicator(call: &Call<'_>) {
    let function = call.target.entry.function;
    let Some(&(_, is_copy)) = CREATORS.iter().find(|creator| creator.0 == function.name) else { return };
    let Some(&Output::Handle(at)) = function.outputs.first() else { return };
    // SAFETY: the call has stored the handle.
    let created = unsafe { call.library.read_handle(call.word(at)) };
    if is_copy {
        return note(Op::MpiCommunicator, created, call.handle(0), 0);
    }
    // SAFETY: the library has just created the communicator.
    let payload = if role() == Role::ReplayOrder { unsafe { new_members(call) } } else { call.description.clone() };
    // No communicator has the handle `u64::MAX`, so one without known members becomes unknown.
    let record =
        Record { object: created as u64, key: u64::MAX, payload: &payload, ..Record::new(Op::MpiCommunicator) };
    append_note(thread::current(), record);
}

/// The rank in `MPI_COMM_WORLD` of each member. `None` for `MPI_COMM_NULL` and for an intercommunicator.
pub(super) unsafe fn world_ranks(library: &Library, communicator: usize) -> Option<Vec<i32>> {
    // SAFETY: the handles are valid, and both arrays have one element for each member.
    unsafe {
        if communicator == library.comm_null
            || !super::lifecycle::has_world()
            || library.ask(Helper::CommTestInter, communicator) != 0
        {
            return None;
        }
        let own: Vec<i32> = (0..library.ask(Helper::CommSize, communicator)).collect();
        let (mut ranks, mut group, mut world) = (own.clone(), 0usize, 0usize);
        library.call(Helper::CommGroup, [communicator, out(&mut group)]);
        library.call(Helper::CommGroup, [library.comm_world, out(&mut world)]);
        let (from, to) = (own.as_ptr().expose_provenance(), ranks.as_mut_ptr().expose_provenance());
        library.call(Helper::GroupTranslate, [group, own.len(), from, world, to]);
        library.call(Helper::GroupFree, [out(&mut group)]);
        library.call(Helper::GroupFree, [out(&mut world)]);
        Some(ranks)
    }
}

/// Whether the function creates a communicator with other members than those of its first argument.
pub(super) fn regroups(name: &str) -> bool {
    CREATORS.contains(&(name, false))
}

/// The payload of [`Op::MpiCommunicator`] for the communicator that the call has created.
///
/// # Safety
/// The library must have made the call successfully.
pub(super) unsafe fn new_members(call: &Call<'_>) -> Vec<u8> {
    let Some(&Output::Handle(at)) = call.target.entry.function.outputs.first() else { return Vec::new() };
    // SAFETY: the call has stored a valid handle there.
    let members = unsafe { world_ranks(call.library, call.library.read_handle(call.word(at))) };
    members.iter().flatten().flat_map(|rank| rank.to_le_bytes()).collect()
}

/// Logs the first step of a call that may never return.
pub(super) fn has_begun(call: &Call<'_>) {
    if event_log::is_on() && may_block(call) {
        note(Op::MpiSteps, call.first_step.get() as usize, 0, 0);
    }
}
