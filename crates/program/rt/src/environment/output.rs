//! Echoes the replayed writes to the session's standard output and error.
//!
//! All other writes of a replayed program are discarded.

mod anticipated;
pub(crate) mod call_log;
mod checksum;
pub(crate) mod fd_table;
pub(crate) mod opened;
mod order;
mod passed;
pub mod prints;
mod redacted;
mod status_line;
mod writing;

pub(super) use checksum::{check, compare, has_only_places};
pub(super) use opened::opened;
pub(super) use passed::{record_received, replay_received};
pub(super) use writing::begin;

use super::process::single_replay;
use crate::gate::operation::{Action, is_print_wanted};
use crate::gate::record;
use crate::gate::replay::{self, syscalls as replayed};
use crate::state::control::{self, Mode};
use crate::state::thread::{self, Thread};
use core::sync::atomic::{AtomicU32, Ordering};
use relive_sys::linux::constants::neg_errno;
use relive_sys::linux::syscall::number::{
    COPY_FILE_RANGE, PWRITE64, PWRITEV, PWRITEV2, SENDFILE, SENDMSG, SENDTO, SPLICE, WRITE, WRITEV,
};
use relive_sys::linux::{signal, syscall};
use relive_trace::control::flag;

/// The number of low descriptors that one recorded value describes, at one byte each. They cover the standard
/// descriptors and a shell's duplicates of them.
const INHERITED: usize = size_of::<i64>();
/// Higher inherited descriptors are checked up to this number, at one system call each. bash numbers its own from 10 up
/// and from 63 down.
const INHERITED_MAX: u32 = 128;

/// Determines which inherited descriptors are the session's output, or in replay reads that from the trace. In a
/// pipeline, for example, the first program's standard output is not.
pub(super) fn start() {
    match control::mode() {
        Mode::Record => {
            let shown = (0..INHERITED).fold(0, |bits, fd| bits | i64::from(session_output(fd as u32)) << (8 * fd));
            record::value(shown);
            begin_with(shown);
            if let Some(thread) = thread::current_if_known() {
                (INHERITED as u32..INHERITED_MAX).for_each(|fd| passed::record_descriptor(thread, fd));
            }
        }
        Mode::Replay if !crate::scheduler::restoring::is_on() => {
            begin_with(replay::value().unwrap_or(0));
            passed::replay_descriptors();
        }
        Mode::Replay | Mode::Off => {}
    }
}

fn begin_with(shown: i64) {
    (0..INHERITED).for_each(|fd| fd_table::set(fd, (shown >> (8 * fd)) as u8 & 3));
}

/// Whether a call would move data to the session's output inside the kernel, where the recording cannot see it. Such a
/// call is refused, and programs fall back to `read` and `write`.
pub(super) fn bypasses_program_memory(number: usize, arguments: &[usize; 6]) -> bool {
    destination(number).is_some_and(|index| fd_table::echo_target(arguments[index]).is_some())
}

/// The index of the destination descriptor, for calls that move data without a buffer in the program.
pub(super) const fn destination(number: usize) -> Option<usize> {
    match number {
        SENDFILE => Some(0),
        SPLICE | COPY_FILE_RANGE => Some(2),
        _ => None,
    }
}

/// Which of the launcher's outputs `fd` refers to: 1, 2, or 0 for neither.
fn session_output(fd: u32) -> u8 {
    let Some(file) = syscall::file_identity(fd) else { return 0 };
    let outputs = &control::control_block().outputs;
    let is = |number: u8| outputs[usize::from(number) - 1].each_ref().map(|word| word.load(Ordering::Relaxed)) == file;
    // Both may be the same terminal.
    let candidates = if fd == 2 { [2, 1] } else { [1, 2] };
    candidates.into_iter().find(|&number| is(number)).unwrap_or(0)
}

/// Whether a call writes data from the program's memory, possibly to the session's output.
pub(super) const fn writes(number: usize) -> bool {
    matches!(number, WRITE | WRITEV | SENDTO | SENDMSG) || writes_at_offset(number)
}

/// Whether a call writes at an explicit file offset.
const fn writes_at_offset(number: usize) -> bool {
    matches!(number, PWRITE64 | PWRITEV | PWRITEV2)
}

/// Whether a call writes to the session's output.
#[inline(always)]
pub(super) fn is_echoed(number: usize, arguments: &[usize; 6]) -> bool {
    writes(number) && fd_table::echo_target(arguments[0]).is_some()
}

/// Updates which descriptors are the session's output after a system call, in recording and in replay.
///
/// # Safety
/// If the call succeeded, the memory that its arguments point to must be unchanged.
pub(super) unsafe fn follow(number: usize, arguments: &[usize; 6], result: isize) {
    fd_table::follow(number, arguments, result);
    // SAFETY: guaranteed by the caller.
    unsafe { opened(number, arguments, result) };
}

/// Called during recording, after a call's record. Gives a write to the session's output its sequence number.
#[inline(always)]
pub(super) fn wrote(thread: &Thread, number: usize, arguments: &[usize; 6], result: isize) {
    if is_print_wanted(number, arguments[0]) {
        Action::Prints(number, [arguments[0], arguments[1], arguments[2]], result).report();
    }
    if result > 0 && is_echoed(number, arguments) {
        order::wrote(thread);
    }
}

/// Echoes a write that transferred `result` bytes in the recording, in the recorded output order.
///
/// # Safety
/// The program's buffers must be readable.
pub(super) unsafe fn echo(number: usize, arguments: &[usize; 6], result: isize) {
    let [descriptor, _, count, ..] = *arguments;
    if result <= 0 || !writes(number) {
        return;
    }
    if matches!(number, WRITE | PWRITE64 | SENDTO) && count < result as usize {
        // The program writes fewer bytes than recorded. The memory after its buffer must not be echoed as its output.
        replayed::diverge(number);
    }
    let turn = fd_table::echo_target(descriptor).is_some().then(order::enter);
    // SAFETY: guaranteed by the caller.
    unsafe { echo_unordered(number, arguments, result) };
    if let Some(number) = turn {
        order::leave(number);
    }
}

/// Like [`echo`], without waiting for earlier writes of other threads.
///
/// # Safety
/// The program's buffers must be readable.
unsafe fn echo_unordered(number: usize, arguments: &[usize; 6], result: isize) {
    let Some(shown) = single_replay::echo_target(arguments[0], fd_table::echo_target(arguments[0])) else { return };
    // SAFETY: guaranteed by the caller.
    unsafe {
        each_buffer(number, arguments, result, &mut |address, length| {
            write_all(shown, not_yet_echoed(shown, core::slice::from_raw_parts(address as *const u8, length)));
        });
    }
}

/// The part of `bytes` that no earlier attempt of this replay has echoed. All attempts print the same output until they
/// diverge.
fn not_yet_echoed(shown: u32, bytes: &[u8]) -> &[u8] {
    let (session, output) = (control::control_block(), shown as usize - 1);
    let before = session.output_bytes_before[output].load(Ordering::Relaxed);
    let begin = session.output_bytes[output].fetch_add(bytes.len() as u64, Ordering::Relaxed);
    let known = before.saturating_sub(begin).min(bytes.len() as u64);
    &bytes[known as usize..]
}

/// Calls `visit` with the address and length of each buffer of a write that transferred `result` bytes.
///
/// # Safety
/// The program's buffers must be readable.
pub(super) unsafe fn each_buffer(
    number: usize,
    arguments: &[usize; 6],
    result: isize,
    visit: &mut dyn FnMut(usize, usize),
) {
    let [_, buffer, count, ..] = *arguments;
    let given = usize::try_from(result).unwrap_or(0);
    // SAFETY: guaranteed by the caller, in each branch.
    unsafe {
        match number {
            WRITE | PWRITE64 | SENDTO => visit(buffer, given.min(count)),
            WRITEV | PWRITEV | PWRITEV2 => each_iovec(buffer as *const Iovec, count, given, visit),
            SENDMSG => {
                // In `struct msghdr`, `msg_name` and `msg_namelen` precede the `iovec` array.
                let [_, _, entries, count] = (buffer as *const [usize; 4]).read_unaligned();
                each_iovec(entries as *const Iovec, count, given, visit);
            }
            _ => {}
        }
    }
}

/// `struct iovec`: an address and a length.
type Iovec = [usize; 2];

/// Visits the buffers of an array of `count` `iovec`s, up to `left` bytes in total.
///
/// # Safety
/// The entries that cover those bytes must be readable.
unsafe fn each_iovec(entries: *const Iovec, count: usize, mut left: usize, visit: &mut dyn FnMut(usize, usize)) {
    for index in 0..count {
        // SAFETY: guaranteed by the caller.
        let [address, length] = unsafe { entries.add(index).read_unaligned() };
        let length = length.min(left);
        visit(address, length);
        left -= length;
        if left == 0 {
            return;
        }
    }
}

/// Writes `bytes` to the launcher's descriptor. If that fails, because the reader is gone or the disk is full, notifies
/// the launcher, which ends the replay.
fn write_all(fd: u32, mut bytes: &[u8]) {
    /// The pause before a write to a full non-blocking output is tried again.
    const PAUSE_MS: u32 = 1;
    const STANDARD_ERROR: u32 = 2;
    // Race analysis echoes nothing: the user saw the program's output during recording.
    let hidden = if fd == STANDARD_ERROR { flag::SILENT } else { 0 };
    if control::has_flag(hidden | flag::RACES | flag::RACES_WATCHED) {
        return;
    }
    let _line = status_line::take(fd, bytes);
    let unread = &control::control_block().echo_errno;
    while !bytes.is_empty() && unread.load(Ordering::Relaxed) == 0 {
        match signal::write_unsignalled(fd, bytes) {
            neg_errno::EINTR => {}
            neg_errno::EAGAIN => {
                syscall::futex_wait(&AtomicU32::new(0), 0, Some(PAUSE_MS));
            }
            written if written > 0 => bytes = &bytes[written as usize..],
            // The user closed the descriptor and wants no output.
            0 | neg_errno::EBADF => return,
            error => {
                unread.store(error.unsigned_abs() as u32, Ordering::Relaxed);
                control::notify_launcher();
            }
        }
    }
}
