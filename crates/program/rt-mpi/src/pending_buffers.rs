//! Tells the race detector which buffers belong to the library, in the replay of a self-contained trace.
//!
//! A buffer is *pending* from the call that starts a non-blocking or one-sided operation to the call that completes
//! it. The trace has the [`regions`](crate::regions) of each call, and the replay restores the handles of requests.

use crate::call::Call;
use crate::{Role, logged, role};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;
use relive_eventlog::regions::{BYTES, Item, Region};
use relive_mpi_table::{Argument, Class, Form, Output, Start, Window};
use relive_rt::gate::operation::{Action, are_accesses_wanted};
use relive_sys::sync::lock::Lock;

/// The memory of one region.
#[derive(Clone, Debug)]
struct Buffer {
    ranges: Vec<Range<u64>>,
    is_written: bool,
}

/// What completes an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Completer {
    /// A call on this request. If requests share the handle, it completes all of them.
    Request(usize),
    /// A call that synchronises this window, for this target or for all.
    Epoch(usize, i32),
}

#[derive(Debug, Default)]
struct Datatype {
    extent: i64,
    blocks: Vec<(i64, u64)>,
}

#[derive(Debug)]
struct State {
    /// By number.
    datatypes: BTreeMap<u64, Datatype>,
    /// By the handle of the request.
    persistent: BTreeMap<usize, Vec<Buffer>>,
    /// The numbers of the pending buffers.
    pending: BTreeMap<Completer, Vec<u64>>,
    next: u64,
    /// The program has defined an operator, which may work on the buffers of a pending reduction.
    has_operator: bool,
}

static STATE: Lock<State> = Lock::new(State {
    datatypes: BTreeMap::new(),
    persistent: BTreeMap::new(),
    pending: BTreeMap::new(),
    next: 0,
    has_operator: false,
});

/// If the detector runs: the requests that the call is given, which it may overwrite.
///
/// # Safety
/// The arguments must be valid for the function.
#[inline]
pub(super) unsafe fn before(call: &Call<'_>) -> Option<Vec<usize>> {
    // SAFETY: guaranteed by the caller.
    (are_accesses_wanted() && role() == Role::ReplayContained).then(|| unsafe { logged::requests_of(call) })
}

/// Reports what the call has started and completed. `given` is from [`before`].
///
/// # Safety
/// The call must have returned `result`.
pub(super) unsafe fn after(call: &Call<'_>, given: &[usize], result: usize) {
    let has_succeeded = result as i32 == 0;
    // SAFETY: a call that has succeeded has written its outputs.
    unsafe {
        match call.target.class() {
            Class::Complete(..) if has_succeeded => {
                if call.target.flag.is_none_or(|flag| *call.pointer::<i32>(flag) != 0) {
                    let completed = logged::completed(call, given.len());
                    completed.iter().filter_map(|&index| given.get(index)).for_each(|&it| complete_request(it));
                }
            }
            // After an error nothing says which requests are still pending.
            Class::Complete(..) => given.iter().for_each(|&request| complete_request(request)),
            Class::FreeRequest => {
                for request in given {
                    STATE.lock().persistent.remove(request);
                    complete_request(*request);
                }
            }
            Class::Window(Window::Complete { window, target }) => {
                let (window, target) = (call.handle(window), target.map(|at| call.int(at)));
                let [first, last] = target.map_or([0, i32::MAX], |target| [target; 2]);
                complete(Completer::Epoch(window, first), Completer::Epoch(window, last));
            }
            Class::Finalize => complete(Completer::Request(0), Completer::Epoch(usize::MAX, i32::MAX)),
            // A recording defines each datatype again after this call.
            Class::FreeDatatype => STATE.lock().datatypes.clear(),
            Class::Register(_) => STATE.lock().has_operator |= call.target.entry.function.name == "Op_create",
            _ if !has_succeeded => {}
            Class::Start | Class::StartAll => start_persistent(given, &logged::requests_of(call)),
            _ if !call.target.regroups => start(call),
            _ => {}
        }
    }
}

fn complete_request(request: usize) {
    complete(Completer::Request(request), Completer::Request(request));
}

fn complete(first: Completer, last: Completer) {
    let completed: Vec<_> = STATE.lock().pending.extract_if(first..=last, |_, _| true).collect();
    for number in completed.into_iter().flat_map(|(_, numbers)| numbers) {
        Action::CompletesBuffer(number).report();
    }
}

/// A library may give a request a new handle when it starts it.
fn start_persistent(before: &[usize], after: &[usize]) {
    for (old, &new) in before.iter().zip(after) {
        let Some(buffers) = STATE.lock().persistent.remove(old) else { continue };
        post(&buffers, &[Completer::Request(new)]);
        STATE.lock().persistent.insert(new, buffers);
    }
}

/// # Safety
/// The call must have succeeded.
unsafe fn start(call: &Call<'_>) {
    let name = call.target.entry.function.name;
    let mut state = STATE.lock();
    let buffers = state.buffers(&call.description);
    let is_reduction = || ["reduce", "scan"].iter().any(|part| name.to_ascii_lowercase().contains(part));
    if buffers.is_empty() || state.has_operator && is_reduction() {
        return;
    }
    // SAFETY: the call has stored its request.
    let request = request_of(call).map(|(at, start)| (unsafe { call.library.read_handle(call.word(at)) }, start));
    if let Some((handle, Start::Persistent)) = request {
        state.persistent.insert(handle, buffers);
        return;
    }
    drop(state);
    let epoch = call.target.access.map(|(window, target)| Completer::Epoch(call.handle(window), call.int(target)));
    let completers: Vec<_> = request.map(|(handle, _)| Completer::Request(handle)).into_iter().chain(epoch).collect();
    post(&buffers, &completers);
}

/// Where the function stores the request that it creates.
pub(super) fn request_of(call: &Call<'_>) -> Option<(Argument, Start)> {
    let form = match call.target.class() {
        Class::Request { request, start } => return Some((request, start)),
        Class::Send { form, .. }
        | Class::Receive(form)
        | Class::MatchedReceive(form)
        | Class::SendReceive(form)
        | Class::SendReceiveReplace(form) => form,
        Class::Window(Window::Access { .. }) => Form::Nonblocking,
        _ => Form::Blocking,
    };
    let &Output::Handle(at) = call.target.entry.function.outputs.last()? else { return None };
    match form {
        Form::Blocking => None,
        Form::Nonblocking => Some((at, Start::Immediate)),
        Form::Persistent => Some((at, Start::Persistent)),
    }
}

/// Reports that a call accesses `buffers`. They stay pending until the first of `completers`, if there is one.
fn post(buffers: &[Buffer], completers: &[Completer]) {
    for buffer in buffers {
        Action::PassesBuffer(&buffer.ranges, buffer.is_written).report();
    }
    if completers.is_empty() {
        return;
    }
    for buffer in buffers {
        let mut state = STATE.lock();
        let number = state.next;
        state.next += 1;
        for &completer in completers {
            state.pending.entry(completer).or_default().push(number);
        }
        drop(state);
        Action::PostsBuffer(number, &buffer.ranges, buffer.is_written).report();
    }
}

impl State {
    /// Decodes the description of a call.
    fn buffers(&mut self, mut description: &[u8]) -> Vec<Buffer> {
        let (mut buffers, mut defined) = (Vec::new(), BYTES);
        while let Some(item) = Item::take(&mut description) {
            match item {
                Item::Datatype { number, extent } => {
                    self.datatypes.insert(number, Datatype { extent, blocks: Vec::new() });
                    defined = number;
                }
                Item::Block { offset, bytes } => {
                    self.datatypes.entry(defined).or_default().blocks.push((offset, bytes));
                }
                Item::Region(region) => {
                    let bytes = Datatype { extent: 1, blocks: alloc::vec![(0, 1)] };
                    let datatype =
                        if region.datatype == BYTES { Some(&bytes) } else { self.datatypes.get(&region.datatype) };
                    let ranges = datatype.map(|datatype| datatype.ranges(&region));
                    buffers.extend(ranges.map(|ranges| Buffer { ranges, is_written: !region.is_sent }));
                }
            }
        }
        buffers
    }
}

impl Datatype {
    /// The bytes of a region of this type. There are none if its blocks are unknown.
    fn ranges(&self, region: &Region) -> Vec<Range<u64>> {
        let at = |offset: i64, bytes: u64| {
            let start = region.address.wrapping_add_signed(offset);
            start..start.saturating_add(bytes)
        };
        match self.blocks[..] {
            [] => Vec::new(),
            [(offset, bytes)] if bytes as i64 == self.extent => Vec::from([at(offset, bytes * region.count)]),
            _ => {
                let element = |index: u64| {
                    self.blocks.iter().map(move |&(offset, bytes)| at(index as i64 * self.extent + offset, bytes))
                };
                (0..region.count).flat_map(element).collect()
            }
        }
    }
}
