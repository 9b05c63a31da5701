//! Takes relive's cost off the program's clocks, for a hunt that suspects this cost of a failure.
//!
//! All clocks run more slowly by one factor, in all processes, and waits and timers take that much longer. The trace has
//! the times that the program saw, so a replay needs none of this. For `--vary clock`, the wall clock is also ahead.

use super::inputs::{nanoseconds, pair_of, read_pair, write_time};
use super::policy;
use core::sync::atomic::Ordering::Relaxed;
use relive_sys::linux::clock;
use relive_sys::linux::constants::TIMER_ABSTIME;
use relive_sys::linux::constants::neg_errno::EINTR;
use relive_sys::linux::syscall::number::{ALARM, NANOSLEEP, SETITIMER, TIMER_SETTIME, TIMERFD_SETTIME};
use relive_syscall_table::{Call, Timeout};
use relive_trace::script::source;

const MICROSECOND: u64 = 1000;
const PAIR_BYTES: usize = size_of::<[u64; 2]>();

fn divisor() -> u64 {
    policy::chaos().clock_divisor.load(Relaxed).max(1).into()
}

#[inline]
pub(super) fn is_on() -> bool {
    divisor() > 1 || offset(source::REALTIME) != 0
}

fn offset(clock: usize) -> u64 {
    if source::WALL_CLOCKS.contains(&clock) { policy::chaos().wall_clock_offset_ns.load(Relaxed) } else { 0 }
}

fn origin(clock: usize) -> u64 {
    policy::chaos().clock_origins[clock].load(Relaxed)
}

/// What the program sees when the kernel's `clock` shows `real`.
pub(super) fn shown(clock: usize, real: u64) -> u64 {
    real.checked_sub(origin(clock)).map_or(real, |passed| origin(clock) + shown_length(passed)) + offset(clock)
}

/// How long a real time seems to the program.
pub(super) fn shown_length(length: u64) -> u64 {
    length / divisor()
}

/// How long a time of the program really takes.
pub(super) fn real_length(length: u64) -> u64 {
    length.saturating_mul(divisor())
}

/// The kernel's time at a deadline of the program. The clock of a timer is not known, so the nearest one stands for it.
fn real_deadline(deadline: u64) -> u64 {
    let clock = nearest_clock(deadline);
    let deadline = deadline.saturating_sub(offset(clock));
    deadline.checked_sub(origin(clock)).map_or(deadline, |ahead| origin(clock).saturating_add(real_length(ahead)))
}

fn nearest_clock(time: u64) -> usize {
    core::cmp::min_by_key(source::REALTIME, source::MONOTONIC, |&clock| origin(clock).abs_diff(time))
}

/// Converts a `struct timespec` or `struct timeval` for the kernel. One that is invalid or very distant stays as it is.
pub(super) fn real_pair(pair: [u64; 2], unit_ns: u64, is_deadline: bool) -> [u64; 2] {
    let time = nanoseconds(pair, unit_ns);
    if pair_of(time, unit_ns) != pair {
        return pair;
    }
    pair_of(if is_deadline { real_deadline(time) } else { real_length(time) }, unit_ns)
}

/// Where a call has its times.
#[derive(Clone, Copy)]
struct Times {
    argument: usize,
    unit_ns: u64,
    is_deadline: bool,
    /// A timer has an interval before its value.
    count: usize,
}

impl Times {
    fn of(row: &Call, number: usize, arguments: &[usize; 6]) -> Option<Self> {
        let one = |argument: u8| Self { argument: argument.into(), unit_ns: 1, is_deadline: false, count: 1 };
        let is_deadline = |flags: u8| arguments[usize::from(flags)] & TIMER_ABSTIME != 0;
        Some(match number {
            SETITIMER => Self { unit_ns: MICROSECOND, count: 2, ..one(1) },
            TIMER_SETTIME | TIMERFD_SETTIME => Self { is_deadline: is_deadline(1), count: 2, ..one(2) },
            _ => match row.timeout? {
                Timeout::Milliseconds(_) => return None,
                Timeout::Timespec(time) => one(time),
                Timeout::Timeval(time) => Self { unit_ns: MICROSECOND, ..one(time) },
                Timeout::TimespecOrDeadline { time, flags } => Self { is_deadline: is_deadline(flags), ..one(time) },
            },
        })
    }

    fn read(self, address: usize) -> Option<[[u64; 2]; 2]> {
        let mut pairs = [[0; 2]; 2];
        for (index, pair) in pairs.iter_mut().enumerate().take(self.count) {
            let is_deadline = self.is_deadline && index + 1 == self.count;
            *pair = real_pair(read_pair(address.wrapping_add(index * PAIR_BYTES))?, self.unit_ns, is_deadline);
        }
        Some(pairs)
    }

    /// Converts the remaining times that the kernel has written at `from`, and writes them to `to`.
    fn shorten(self, from: usize, to: usize) {
        for offset in (0..self.count).map(|index| index * PAIR_BYTES) {
            if let Some(pair) = read_pair(from + offset) {
                write_time(to + offset, nanoseconds(pair, self.unit_ns).div_ceil(divisor()), self.unit_ns);
            }
        }
    }
}

/// After how long the call gives up, or the timer expires that it starts.
pub(super) fn limit_ns(row: &Call, number: usize, arguments: &[usize; 6]) -> Option<u64> {
    if let Some(Timeout::Milliseconds(index)) = row.timeout {
        return Some(u64::try_from(arguments[usize::from(index)] as i32).ok()? * 1_000_000);
    }
    let times = Times::of(row, number, arguments)?;
    let address = arguments[times.argument].wrapping_add((times.count - 1) * PAIR_BYTES);
    let time = nanoseconds(read_pair(address)?, times.unit_ns);
    let clock = nearest_clock(time);
    Some(if times.is_deadline { time.saturating_sub(shown(clock, clock::now(clock))) } else { time })
}

/// Has `call` make a system call with the kernel's times in place of the program's.
pub(crate) fn convert(
    row: &Call,
    number: usize,
    arguments: &[usize; 6],
    call: impl FnOnce(&[usize; 6]) -> isize,
) -> isize {
    if !is_on() {
        return call(arguments);
    }
    let mut real = *arguments;
    let longer =
        |count: usize| u64::try_from(count as i32).map_or(count, |it| real_length(it).min(i32::MAX as u64) as usize);
    if number == ALARM {
        real[0] = longer(arguments[0]);
        return call(&real).cast_unsigned().div_ceil(divisor() as usize).cast_signed();
    }
    if let Some(Timeout::Milliseconds(index)) = row.timeout {
        real[usize::from(index)] = longer(arguments[usize::from(index)]);
    }
    let Some(times) = Times::of(row, number, arguments) else { return call(&real) };
    let Some(given) = times.read(arguments[times.argument]) else { return call(&real) };
    let mut room = given;
    real[times.argument] = room.as_mut_ptr().expose_provenance();
    let result = call(&real);
    // `select` and `ppoll` update their argument. Sleeps and timers have a further one for what was left.
    let is_sleep = number == NANOSLEEP || matches!(row.timeout, Some(Timeout::TimespecOrDeadline { .. }));
    if room != given {
        times.shorten(real[times.argument], arguments[times.argument]);
    } else if times.count == 2 && result == 0 || is_sleep && !times.is_deadline && result == EINTR {
        times.shorten(arguments[times.argument + 1], arguments[times.argument + 1]);
    }
    result
}
