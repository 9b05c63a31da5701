//! Self-contained traces: the results of MPI calls are stored like those of system calls, so that a rank can be
//! replayed on its own. This is the event log of Instant Replay (section IV).
//!
//! A replay has the same addresses as its recording, so replaying a record needs no knowledge of MPI: it holds the
//! return value and a list of memory ranges with their bytes. A run of failed tests is one
//! [`relive_trace::record::Record::Run`].
//!
//! ```text
//! function · hash of the call · number of ranges · (address, length) of each range · the bytes of each range · gaps
//! ```

use super::call::{self, Call};
use super::divergence::{self, Described, Named};
use super::{Role, callbacks, lifecycle, per_thread, role, windows};
use crate::{gaps, interpose, steps};
use alloc::vec;
use alloc::vec::Vec;
use core::cell::Cell;
use core::ops::Range;
use relive_mpi_table::{Class, Output, Window};
use relive_order::Kind;
use relive_rt::environment::memory::heap;
use relive_rt::gate::operation::Action;
use relive_rt::gate::replay::syscalls::{self as replayed, Filler};
use relive_rt::gate::{record, replay};
use relive_rt::scheduler;
use relive_rt::state::object_clock::{Internal, internal};
use relive_rt::state::thread;
use relive_rt::stream::writer;
use relive_trace::control::rank::likely;
use relive_trace::mpi::mix;
use relive_trace::record::{CALLBACK, MPI};

const HEAD_BYTES: usize = 12;
const RANGE_BYTES: usize = 12;
/// More ranges than this are copied together, because each one costs a system call in the inputs file.
const SEPARATE_RANGES_MAX: usize = 4;

/// Identifies a call: its signature, and the pointers through which it returns something.
fn fingerprint(call: &Call<'_>) -> u32 {
    let pointers = call.target.entry.function.outputs.iter().filter_map(|output| match *output {
        Output::Int(at) | Output::Word(at) | Output::Count(at) | Output::Handle(at) | Output::Status(at) => Some(at),
        Output::Buffer(buffer) => Some(buffer.address),
        _ => None,
    });
    let buffer = matches!(call.target.class(), Class::Receive(_) | Class::MatchedReceive(_)).then_some(0);
    pointers.chain(buffer).fold(call.signature().mix_into(0), |hash, at| mix(hash, call.word(at) as u64))
}

/// Records or replays an event that orders calls which may send or wait, because the threads of a rank may pass data to
/// each other in messages. These events are not happens-before edges for the race detector.
fn order(call: &Call<'_>, count_steps: fn(&Call<'_>)) {
    if !call.target.is_counted || thread::current().was_always_single_threaded() {
        return;
    }
    let object = internal(Internal::Mpi);
    if role() == Role::ReplayContained {
        replay::enter(Kind::Mpi, call.pc);
        if steps::are_concurrent() {
            count_steps(call);
        }
        replay::leave(Kind::Mpi, &[object], false);
    } else {
        record::shared_no_signals(&object.clock, Kind::Mpi);
    }
}

/// The event before a call. A test has none, because a recording does not yet know whether it will fail.
pub(super) fn order_before(call: &Call<'_>) {
    if call.target.flag.is_none() {
        order(call, steps::begin);
        steps::begin(call);
    }
}

fn order_after(call: &Call<'_>) {
    order(call, |call| {
        steps::begin(call);
        steps::end(call);
    });
}

/// Stores the result of a call, and the ranges in [`Call::written`].
///
/// # Safety
/// The ranges must be readable.
pub(super) unsafe fn store(call: &mut Call<'_>, result: usize) {
    let mut ranges = core::mem::take(&mut call.written);
    ranges.dedup_by(|next, last| last.end == next.start && core::mem::replace(&mut last.end, next.end) != 0);
    // The changes come first: a receive into a window has the same bytes or newer ones.
    let changes = core::mem::take(&mut call.changes);
    let addresses: Vec<_> = changes.iter().map(|change| change.0).chain(ranges.iter().map(|it| it.start)).collect();
    let source = |(_, bytes): &(usize, Vec<u8>)| bytes.as_ptr().expose_provenance()..bytes.as_ptr_range().end.addr();
    ranges.splice(..0, changes.iter().map(source));
    let total = ranges.iter().map(|range| range.len() + RANGE_BYTES).sum::<usize>() + call.gaps.len();
    if total >= u32::MAX as usize - HEAD_BYTES {
        return call::refuse(
            &call.target.entry,
            "it received 4 GiB or more, which a self-contained trace cannot hold",
            call.pc,
        );
    }
    let mut head =
        Vec::from([call.target.id, fingerprint(call), ranges.len() as u32].map(u32::to_le_bytes).as_flattened());
    for (address, range) in addresses.iter().zip(&ranges) {
        head.extend_from_slice(&address.to_le_bytes());
        head.extend_from_slice(&(range.len() as u32).to_le_bytes());
    }
    // SAFETY: guaranteed by the caller.
    unsafe {
        if ranges.len() > SEPARATE_RANGES_MAX {
            ranges.drain(..).for_each(|range| {
                head.extend_from_slice(core::slice::from_raw_parts(range.start as *const u8, range.len()));
            });
        }
        if ranges.is_empty() {
            head.extend_from_slice(&call.gaps);
        } else if !call.gaps.is_empty() {
            ranges.push(call.gaps.as_ptr().expose_provenance()..call.gaps.as_ptr_range().end.addr());
        }
        append(MPI, result, &head, &ranges);
    }
    order_after(call);
}

/// Appends a record with `head` and the bytes of `ranges`.
///
/// # Safety
/// The ranges must be readable.
pub(super) unsafe fn append(number: u16, result: usize, head: &[u8], ranges: &[Range<usize>]) {
    // SAFETY: guaranteed by the caller.
    unsafe {
        writer::append_syscall(thread::current(), number.into(), result as isize, &|visit| {
            visit(head.as_ptr().addr(), head.len());
            for range in ranges {
                visit(range.start, range.len());
            }
        });
    }
    scheduler::anchor(thread::current());
}

/// Takes the record that [`append`] has stored.
pub(super) fn take(number: u16) -> replayed::RecordedSyscall {
    scheduler::anchor(thread::current());
    replayed::take(number.into())
}

/// The next `bytes` of a record; fewer if it has no more.
pub(super) fn read(filler: &mut Filler, bytes: usize) -> Vec<u8> {
    let mut read = vec![0; bytes.min(filler.left())];
    // SAFETY: our own memory.
    unsafe { filler.fill(read.as_mut_ptr().expose_provenance(), read.len()) };
    read
}

/// Replays a call from its record.
///
/// # Safety
/// The arguments must be valid for the function.
pub(super) unsafe fn restore(call: &mut Call<'_>) -> usize {
    let refusal = match call.target.class() {
        Class::Refused(why) => Some(why),
        Class::Window(_) => windows::refusal(),
        _ => None,
    };
    if let Some(why) = refusal {
        call::refuse(&call.target.entry, why, call.pc);
    }
    order_before(call);
    // SAFETY: guaranteed by the caller.
    let supplied = unsafe { gaps::supply(call) };
    let changes_libc = matches!(call.target.class(), Class::Init | Class::Finalize);
    // SAFETY: guaranteed by the caller.
    unsafe {
        let succeeds =
            if changes_libc { lifecycle::keeping_libc_state(|| run_callbacks(call)) } else { run_callbacks(call) };
        let result = if succeeds { restore_result(call) } else { 0 };
        if result as i32 == 0 {
            gaps::keep(call, supplied);
        }
        result
    }
}

/// Runs the callbacks that the library made during the call. Returns `false` if the call is a test that failed.
unsafe fn run_callbacks(call: &Call<'_>) -> bool {
    loop {
        if call.target.flag.is_some() && replay::failure(Kind::Mpi).is_some() {
            // SAFETY: the arguments are valid for the function.
            unsafe { call.write_failure() };
            replayed::publish_if_done();
            return false;
        }
        replay::deliver_before_operation();
        if !replayed::is_next(CALLBACK.into()) {
            return true;
        }
        callbacks::restore();
    }
}

unsafe fn restore_result(call: &mut Call<'_>) -> usize {
    let taken = take(MPI);
    if !steps::are_concurrent() {
        steps::begin(call);
    }
    let mut filler = taken.filler().as_new();
    let head = read(&mut filler, HEAD_BYTES);
    let word = |index: usize| head.as_chunks::<4>().0.get(index).map_or(0, |word| u32::from_le_bytes(*word));
    if word(0) != call.target.id || word(1) != fingerprint(call) {
        let (did, recorded) = (Described(call.signature()), Named(word(0)));
        let how = if word(0) == call.target.id { " with other arguments" } else { "" };
        divergence::diverge(
            likely::CALLS,
            call.pc,
            format_args!("the program calls {did}, but the recording has {recorded}{how}"),
        );
    }
    let list = read(&mut filler, word(2) as usize * RANGE_BYTES);
    let ranges = list.as_chunks::<RANGE_BYTES>().0;
    let together = if ranges.len() > SEPARATE_RANGES_MAX { read(&mut filler, usize::MAX) } else { Vec::new() };
    let mut rest = &together[..];
    for &[address @ .., a, b, c, d] in ranges {
        let (address, bytes) = (usize::from_le_bytes(address), u32::from_le_bytes([a, b, c, d]) as usize);
        if matches!(call.target.class(), Class::Window(Window::Allocate | Window::AllocateShared))
            || call.target.queries_window
        {
            windows::map(address..address + bytes);
        }
        Action::Writes(address, bytes).report();
        scheduler::at_restored_write(address as u64..(address + bytes) as u64);
        // SAFETY: the library wrote this range for the same call, with the same addresses.
        unsafe {
            match rest.split_off(..bytes) {
                Some(data) => core::ptr::copy_nonoverlapping(data.as_ptr(), address as *mut u8, bytes),
                None => filler.fill(address, bytes),
            }
        }
    }
    let listed = [rest, &read(&mut filler, usize::MAX)].concat();
    filler.finish(MPI.into());
    // SAFETY: this is the call's record.
    unsafe { gaps::fill(call, &listed) };
    order_after(call);
    if call.target.class() == Class::Abort {
        lifecycle::exit_as_aborted(call.int(1));
    }
    replay::deliver_async();
    replayed::publish_if_done();
    taken.result as usize
}

/// Stores `bytes` in a self-contained recording; replaces them by the stored ones in its replay.
pub(super) fn exchange(bytes: &mut Vec<u8>) {
    if role().stores() {
        // SAFETY: no ranges.
        unsafe { append(MPI, 0, bytes, &[]) };
    } else if role() == Role::ReplayContained {
        *bytes = read(&mut take(MPI).filler().as_new(), usize::MAX);
        replayed::publish_if_done();
    }
}

/// Like [`exchange`], for one flag.
pub(super) fn exchange_flag(flag: bool) -> bool {
    let mut bytes = vec![u8::from(flag)];
    exchange(&mut bytes);
    bytes == [1]
}

/// Allocates from the program's heap where a call would return a pointer to the library's memory, which a replay lacks.
/// Returns the result if the call is complete without the library.
///
/// # Safety
/// The arguments must be valid for the function.
pub(super) unsafe fn use_programs_heap(call: &Call<'_>) -> Option<usize> {
    /// A cache line, which satisfies any alignment that a program may expect by default.
    const ALIGN: usize = 64;
    let allocate = |bytes| heap::allocate_aligned(bytes, ALIGN).map(|block| block.address.expose_provenance());
    match call.target.class() {
        Class::AllocateMemory => {
            // SAFETY: guaranteed by the caller. If there is no memory, the library reports that.
            allocate(call.word(0)).map(|address| unsafe { *call.pointer::<usize>(2) = address }).map(|()| 0)
        }
        Class::FreeMemory => {
            // SAFETY: a block that the branch above gave out.
            (heap::owns(call.pointer(0)) && unsafe { heap::free(call.pointer(0)) }.is_ok()).then_some(0)
        }
        Class::GetAttribute => {
            let copy = attribute(call)?;
            if copy.get() == 0 {
                copy.set(allocate(size_of::<i32>())?);
            }
            None
        }
        _ => None,
    }
}

/// If the call asks for a predefined attribute: where the thread keeps the address of its copy of the value.
fn attribute(call: &Call<'_>) -> Option<&'static Cell<usize>> {
    call.library
        .abi
        .predefined_keys
        .iter()
        .position(|&key| key == call.int(1))
        .map(|index| &per_thread().attributes[index])
}

/// `MPI_Comm_get_attr`.
///
/// # Safety
/// The arguments must be valid for the function.
pub(super) unsafe fn get_attribute(call: &mut Call<'_>) -> i32 {
    // SAFETY: guaranteed by the caller; the value of a predefined attribute points to an `int`.
    unsafe {
        let error = call.real();
        let copy = attribute(call).map_or(0, Cell::get);
        if error == 0 && copy != 0 && *call.pointer::<i32>(3) != 0 {
            let value = call.pointer::<*const i32>(2);
            *(copy as *mut i32) = **value;
            *value = copy as *const i32;
            call.wrote(copy, size_of::<i32>());
        } else if error == 0 {
            store_attribute(call);
        }
        error
    }
}

/// Stores the integer to which the value of an attribute points, if that lies in the library. C sees so what Fortran has set.
///
/// # Safety
/// The call must have the arguments of `MPI_Comm_get_attr`, and must have succeeded.
pub(super) unsafe fn store_attribute(call: &mut Call<'_>) {
    // SAFETY: the call has written its flag, and the value if that is set.
    let Some(value) = (unsafe { (role().stores() && *call.pointer::<i32>(3) != 0).then(|| *call.pointer(2)) }) else {
        return;
    };
    let is_in_data =
        || interpose::is_library(value) && interpose::loaded_module_at(value).is_some_and(|it| it.has_data_at(value));
    if heap::is_from_mpi_library(value as *mut u8) || is_in_data() {
        call.wrote(value, size_of::<usize>());
    }
}
