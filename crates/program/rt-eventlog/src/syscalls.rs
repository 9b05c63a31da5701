//! Logs the program's system calls.
//!
//! A replay answers them from the trace, so it neither sleeps nor waits for a device. Where the arguments say how long
//! the recording slept, the record has that time.

use super::{LOG, Object, flag, log_completion, log_request, logging_thread, named};
use relive_eventlog::{Op, Record};
use relive_rt::state::checked_memory;
use relive_rt::state::thread::Thread;
use relive_rt::syscall_level::functions;
use relive_sys::linux::constants::neg_errno::ETIMEDOUT;
use relive_sys::linux::constants::{PR_SET_NAME, TIMER_ABSTIME, futex};
use relive_sys::linux::syscall::number::{
    CLOCK_GETRES, CLOCK_GETTIME, EXECVE, EXECVEAT, EXIT, EXIT_GROUP, FUTEX, GETCPU, GETTIMEOFDAY, PIPE, PIPE2, PRCTL,
    SCHED_YIELD, SETITIMER, SOCKETPAIR, TIME, TIMER_SETTIME, WAITID,
};
use relive_syscall_table::Timeout;

const NANOSECONDS: u64 = 1_000_000_000;
const FUTEX_COMMAND: usize = 0x7F;

/// A system call whose request has been logged.
#[derive(Debug)]
pub(crate) struct Requested {
    op: Op,
    /// For how many nanoseconds the call sleeps unless something happens, or the value that it gives to a timer.
    timeout: u64,
}

/// Logs the start of a system call, unless it is part of another operation or too slight to show.
#[inline]
pub(crate) fn begin(number: usize, arguments: &[usize; 6]) -> Option<Requested> {
    let thread = logging_thread()?;
    let is_part = LOG
        .of(thread)
        .requested
        .get()
        .is_some_and(|(op, _)| !matches!(op, Op::Syscall | Op::ChildSyscall | Op::FutexWait));
    let is_slight = matches!(number, CLOCK_GETTIME | CLOCK_GETRES | GETTIMEOFDAY | TIME | GETCPU | SCHED_YIELD);
    // These do not return, and the end of a thread or an image has a record of its own.
    if is_part
        || is_slight
        || number == FUTEX && functions::is_inside()
        || matches!(number, EXIT | EXIT_GROUP | EXECVE | EXECVEAT)
    {
        return None;
    }
    request(thread, number, arguments)
}

#[inline(never)]
fn request(thread: &Thread, number: usize, arguments: &[usize; 6]) -> Option<Requested> {
    let (word, timeout) = (Object::private(arguments[0]), timeout(thread, number, arguments));
    let record = match (number, arguments[1] & FUTEX_COMMAND) {
        // A woken thread may log its wait before this call returns.
        (FUTEX, futex::WAKE | futex::WAKE_BITSET) => {
            log_completion(thread, word.record(Op::FutexWake, (arguments[2] as u32).into()), 0);
            return None;
        }
        (FUTEX, futex::WAIT | futex::WAIT_BITSET) => {
            let has_changed = read(arguments[0]).is_none_or(|now| u32::from_le_bytes(now) != arguments[2] as u32);
            let private = if arguments[1] & futex::PRIVATE_FLAG == 0 { 0 } else { flag::PRIVATE };
            word.record(Op::FutexWait, private | if has_changed || arguments[3] != 0 { flag::MAY_FAIL } else { 0 })
        }
        _ => {
            let op = if thread.vfork.is_running() { Op::ChildSyscall } else { Op::Syscall };
            Record { object: number as u64, key: arguments[0] as u64, ..Record::new(op) }
        }
    };
    log_request(thread, record, 0);
    if record.op != Op::FutexWait {
        LOG.of(thread).stopwatch.resume();
    }
    Some(Requested { op: record.op, timeout })
}

/// Logs the end of a system call, for which [`begin`] has returned `requested`.
///
/// # Safety
/// The arguments must be valid for the system call.
#[inline]
pub(crate) unsafe fn end(requested: Option<Requested>, number: usize, arguments: &[usize; 6], result: isize) {
    let Some(thread) = logging_thread() else { return };
    match (number, result) {
        (CLOCK_GETTIME, 0) => LOG.of(thread).last_clock_read.set(duration(arguments[1], 1)),
        (GETTIMEOFDAY, 0) => LOG.of(thread).last_clock_read.set(duration(arguments[0], 1000)),
        // SAFETY: the kernel has read the name in the recording.
        (PRCTL, 0) if arguments[0] == PR_SET_NAME => unsafe { named(thread.index.get(), arguments[1]) },
        _ => {}
    }
    if let Some(requested) = requested {
        complete(thread, &requested, number, arguments, result);
    }
}

#[inline(never)]
fn complete(thread: &Thread, &Requested { op, timeout }: &Requested, number: usize, a: &[usize; 6], result: isize) {
    const SI_PID_OFFSET: usize = 16;
    let call = Record { object: number as u64, key: a[0] as u64, detail: result as u64, ..Record::new(op) };
    let record = match (op, number, result) {
        (Op::FutexWait, _, 0) => Object::private(a[0]).record(op, 0),
        (Op::FutexWait, ..) => {
            let slept = if result == ETIMEDOUT { timeout } else { 0 };
            Object::private(a[0]).record(op, flag::NOT_WOKEN | slept << flag::VALUE_SHIFT)
        }
        (_, SETITIMER | TIMER_SETTIME, 0) => Record { detail: (timeout != 0).into(), ..call },
        (_, _, 0) if timeout > 0 => Record { op: Op::Sleep, detail: timeout, ..call },
        (_, PIPE | PIPE2, 0) => Record { key: read(a[0]).map_or(0, u64::from_le_bytes), ..call },
        (_, SOCKETPAIR, 0) => Record { key: read(a[3]).map_or(0, u64::from_le_bytes), ..call },
        // Like `wait4`, the record has the process id as its result.
        (_, WAITID, 0) => Record { detail: read(a[2] + SI_PID_OFFSET).map_or(0, u32::from_le_bytes).into(), ..call },
        _ => call,
    };
    log_completion(thread, record, 0);
}

/// Ends the request of an operation that has failed, perhaps after a wait until the `struct timespec` at `deadline`.
pub(crate) fn give_up(thread: &Thread, deadline: usize) {
    log_completion(
        thread,
        Record { object: FUTEX as u64, detail: until(thread, deadline), ..Record::new(Op::Sleep) },
        0,
    );
}

/// The timeout of the call in nanoseconds; 0 if it has none.
fn timeout(thread: &Thread, number: usize, a: &[usize; 6]) -> u64 {
    let argument = |index: u8| a[usize::from(index)];
    match relive_syscall_table::row(number).timeout {
        Some(Timeout::Milliseconds(count)) => u64::try_from(argument(count) as i32).unwrap_or(0) * 1_000_000,
        Some(Timeout::TimespecOrDeadline { time, flags }) if argument(flags) & TIMER_ABSTIME != 0 => {
            until(thread, argument(time))
        }
        Some(Timeout::Timespec(time) | Timeout::TimespecOrDeadline { time, .. }) => duration(argument(time), 1),
        Some(Timeout::Timeval(time)) => duration(argument(time), 1000),
        None if number == FUTEX && a[1] & FUTEX_COMMAND == futex::WAIT => duration(a[3], 1),
        None if number == FUTEX && a[1] & FUTEX_COMMAND == futex::WAIT_BITSET => until(thread, a[3]),
        // The value of a timer follows its interval.
        None if number == SETITIMER && a[1] != 0 => duration(a[1].wrapping_add(16), 1000),
        None if number == TIMER_SETTIME => duration(a[2].wrapping_add(16), 1),
        None => 0,
    }
}

/// The nanoseconds from the thread's last clock read to the `struct timespec` at `deadline`. Returns 0 if that read was
/// evidently of another clock.
pub(super) fn until(thread: &Thread, deadline: usize) -> u64 {
    const DAY: u64 = 86_400 * NANOSECONDS;
    let last = Some(LOG.of(thread).last_clock_read.get()).filter(|&last| last != 0);
    last.and_then(|last| duration(deadline, 1).checked_sub(last)).filter(|&left| left < DAY).unwrap_or(0)
}

/// The nanoseconds in the `struct timespec` or `struct timeval` at `address`, whose fraction counts `unit` nanoseconds.
fn duration(address: usize, unit: u64) -> u64 {
    let words = read(address).map_or(0, u128::from_le_bytes);
    (words as u64).saturating_mul(NANOSECONDS).saturating_add(((words >> 64) as u64).saturating_mul(unit))
}

fn read<const N: usize>(address: usize) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    (address != 0 && checked_memory::read(address, &mut bytes)).then_some(bytes)
}
