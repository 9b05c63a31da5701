//! System calls and requests that the table does not know.
//!
//! Such a call is made, and recorded if its effect on memory is known afterwards: a call that failed wrote nothing, and
//! the number of an ioctl may encode the size of its argument. Otherwise the recording ends before the call.

use super::active_thread;
use crate::gate::replay::{self, syscalls as replayed};
use crate::state::control::{self, Mode};
use crate::state::thread::Thread;
use crate::state::{checked_memory, log};
use crate::stream::{chunk, limit, writer};
use relive_patch::syscalls::program_call;
use relive_sys::linux::constants::PAGE;
use relive_sys::linux::int80;
use relive_sys::linux::signal::Context;
use relive_sys::linux::syscall::number::{IOCTL, MSYNC};
use relive_sys::linux::syscall::syscall6;
use relive_syscall_table::{Encoded, Unknown};
use relive_trace::layout::stop;

/// A record has 16 bits for the number, and the highest values are not system calls. Larger numbers are stored as this
/// one.
const NUMBER_MAX: usize = 0x7fff;
/// This many bytes after an ioctl's structure are checked for changes: some requests fill an array there.
const GUARD_BYTES: usize = 32;

/// Records or replays an unknown call, or stops the recording if its outputs cannot be determined.
///
/// # Safety
/// The arguments must be valid for the system call.
#[inline(never)] // Keeps its buffers out of the stack frame of every system call.
pub(crate) unsafe fn handle(thread: &Thread, number: usize, arguments: &[usize; 6], unknown: &Unknown) -> isize {
    let stored = number.min(NUMBER_MAX);
    if control::mode() == Mode::Replay {
        // SAFETY: guaranteed by the caller.
        return unsafe { replay_call(stored, arguments[2]) };
    }
    let structure = (number == IOCTL).then(|| Structure::before(arguments)).flatten();
    // SAFETY: guaranteed by the caller.
    let result = unsafe { program_call::program_syscall(number, arguments) };
    let written = match structure {
        // Once the recording has ended, this call is not the reason.
        _ if limit::is_reached() || !writer::is_recorded(thread) => Some(0),
        Some(structure) => structure.written(result),
        None if is_error(result) || number == IOCTL && !is_address(arguments[2]) => Some(0),
        None => None,
    };
    if let Some(length) = written {
        let ranges = |visit: &mut dyn FnMut(usize, usize)| {
            if length > 0 {
                visit(arguments[2], length);
            }
        };
        // SAFETY: `Structure::written` has just read these bytes.
        unsafe { writer::append_syscall(thread, stored, result, &ranges) };
        return result;
    }
    let Unknown { call, request } = unknown;
    log::line(format_args!(
        "recording stopped: system call {number} ({call}, request {request:#x}) can't be recorded; the program goes on, \
         the trace is valid up to here"
    ));
    end_here(thread);
    result
}

/// Does not return if the recording ended before this call.
///
/// # Safety
/// `structure` must be the call's third argument.
unsafe fn replay_call(number: usize, structure: usize) -> isize {
    let taken = replayed::take(number);
    let mut filler = taken.filler();
    if filler.left() > 0 {
        // SAFETY: the kernel wrote there in the recording.
        unsafe { filler.fill(structure, filler.left()) };
    }
    filler.finish(number);
    replay::deliver_async();
    taken.result
}

fn is_error(result: isize) -> bool {
    (-4095..0).contains(&result)
}

/// Whether anything is mapped at `word`. Reading would fault where a seccomp filter forbids `process_vm_readv`.
fn is_address(word: usize) -> bool {
    const MS_ASYNC: usize = 1;
    // SAFETY: with this flag `msync` only checks that the page is mapped.
    word >= PAGE && unsafe { syscall6(MSYNC, word & !(PAGE - 1), 1, MS_ASYNC, 0, 0, 0) } == 0
}

/// The hash of the bytes after `end`, as far as they are in the structure's last page.
fn guard_hash(end: usize) -> Option<u64> {
    hash_of(end, GUARD_BYTES.min(end.next_multiple_of(PAGE) - end))
}

/// The argument of an ioctl whose number encodes its size, as it was before the call.
struct Structure {
    address: usize,
    encoded: Encoded,
    hash: u64,
    guard_hash: Option<u64>,
}

impl Structure {
    /// `None` if no size is encoded, or if the argument does not point to that many bytes.
    fn before(arguments: &[usize; 6]) -> Option<Self> {
        let (encoded, address) = (Encoded::of(arguments[1] as u32)?, arguments[2]);
        let hash = is_address(address).then(|| hash_of(address, encoded.bytes))??;
        Some(Self { address, encoded, hash, guard_hash: guard_hash(address + encoded.bytes) })
    }

    /// How many bytes to record after the call; `None` if the kernel may have written outside the structure.
    fn written(&self, result: isize) -> Option<usize> {
        let Encoded { bytes, is_input, is_output } = self.encoded;
        // Some requests state the wrong direction, and some return a required size together with an error.
        let has_changed = hash_of(self.address, bytes)? != self.hash;
        if is_error(result) {
            return Some(if has_changed { bytes } else { 0 });
        }
        if guard_hash(self.address + bytes) != self.guard_hash {
            return None;
        }
        let mut has_pointer = false;
        if is_input {
            each_word(self.address, bytes, |word| has_pointer = has_pointer || is_address(word as usize))?;
        }
        (!has_pointer).then_some(if has_changed || is_output { bytes } else { 0 })
    }
}

/// `None` if the memory is not readable.
fn hash_of(address: usize, length: usize) -> Option<u64> {
    let mut hash = 0u64;
    each_word(address, length, |word| hash = (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29))?;
    Some(hash)
}

/// Visits memory in words of eight bytes, the last one padded with zeros. `None` if the memory is not readable.
fn each_word(address: usize, length: usize, mut visit: impl FnMut(u64)) -> Option<()> {
    const STEP: usize = 256;
    for start in (0..length).step_by(STEP) {
        let (mut bytes, count) = ([0; STEP], STEP.min(length - start));
        checked_memory::read(address.checked_add(start)?, &mut bytes[..count]).then_some(())?;
        bytes.as_chunks().0[..count.div_ceil(8)].iter().for_each(|word| visit(u64::from_le_bytes(*word)));
    }
    Some(())
}

/// Stops the recording before this thread's current call. The thread's stream is closed at once, because replay would
/// mistake the record of a later call for this one if no event came in between.
pub(crate) fn end_here(thread: &Thread) {
    chunk::stop_recording(stop::REFUSED, thread.clock_base());
    writer::close_failure_run(thread);
    writer::go_on_unrecorded(thread);
}

/// Stops the recording at an `int 0x80` call, whose 32-bit numbers are not those of the table, and then makes the call.
///
/// # Safety
/// `context` must be that of the call.
#[inline(never)]
pub(crate) unsafe fn refuse_int80(context: &mut Context) {
    let number = context.number();
    if let Some(thread) = active_thread() {
        if control::mode() == Mode::Replay {
            replayed::refused(number);
        }
        log::line(format_args!(
            "recording stopped: 32-bit system call {number} (int 0x80) can't be recorded; the program goes on, the \
             trace is valid up to here"
        ));
        end_here(thread);
    }
    // SAFETY: the program's own call.
    let result = unsafe { int80::call(number as u32, context.int80_arguments()) };
    context.set_result(result as isize);
}
