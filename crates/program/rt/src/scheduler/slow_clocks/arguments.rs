//! Says where a system call takes times and returns them, and by which clock, so that the parent module converts them.

use super::timers::Clock;
use crate::state::checked_memory;
use relive_sys::linux::constants::TIMER_ABSTIME;
use relive_sys::linux::constants::futex::{CLOCK_REALTIME, LOCK_PI, LOCK_PI2, WAIT, WAIT_BITSET, WAIT_REQUEUE_PI};
use relive_sys::linux::constants::neg_errno::EINTR;
use relive_sys::linux::syscall::number::{
    FUTEX, FUTEX_WAIT, GETSOCKOPT, MQ_TIMEDSEND, NANOSLEEP, RECVMMSG, RT_SIGTIMEDWAIT, SEMTIMEDOP, SETITIMER,
    SETSOCKOPT, TIMER_SETTIME, TIMERFD_SETTIME,
};
use relive_syscall_table::{Call, Timeout};
use relive_trace::script::source;

const MICROSECOND: u64 = 1000;
const FUTEX_COMMAND: usize = 0x7F;
const CLOCK_NANOSLEEP: usize = number_of("clock_nanosleep");
const FUTEX_WAITV: usize = number_of("futex_waitv");
const GETITIMER: usize = number_of("getitimer");
const MQ_TIMEDRECEIVE: usize = number_of("mq_timedreceive");
const TIMER_GETTIME: usize = number_of("timer_gettime");
const TIMERFD_GETTIME: usize = number_of("timerfd_gettime");

const fn number_of(name: &str) -> usize {
    relive_syscall_table::number_of(name).expect("no system call has this name")
}

/// Whether the option is `SO_RCVTIMEO` or `SO_SNDTIMEO`.
fn is_socket_timeout(arguments: &[usize; 6]) -> bool {
    const SOL_SOCKET: u32 = 1;
    arguments[1] as u32 == SOL_SOCKET && matches!(arguments[2] as u32, 20 | 21)
}

/// Whether the `socklen_t` at `length` is that of a `struct timeval`.
fn has_whole_pair(length: usize) -> bool {
    let mut bytes = [0; 4];
    checked_memory::read(length, &mut bytes) && u32::from_ne_bytes(bytes) as usize == super::PAIR_BYTES
}

/// The `struct timespec`s or `struct timeval`s that a call takes.
#[derive(Clone, Copy)]
pub(super) struct Given {
    /// The argument with their address.
    pub(super) argument: usize,
    /// A timer has an interval before its value.
    pub(super) count: usize,
    pub(super) unit_ns: u64,
    /// The clock of the last one, if that is a deadline and no length.
    pub(super) clock: Option<Clock>,
}

impl Given {
    const fn length(argument: usize) -> Self {
        Self { argument, count: 1, unit_ns: 1, clock: None }
    }

    const fn deadline(argument: usize, clock: usize) -> Self {
        Self { clock: Some(Clock::Id(clock)), ..Self::length(argument) }
    }

    fn of_futex(operation: usize) -> Option<Self> {
        let clock = if operation & CLOCK_REALTIME == 0 { source::MONOTONIC } else { source::REALTIME };
        match operation & FUTEX_COMMAND {
            WAIT => Some(Self::length(3)),
            LOCK_PI => Some(Self::deadline(3, source::REALTIME)),
            WAIT_BITSET | WAIT_REQUEUE_PI | LOCK_PI2 => Some(Self::deadline(3, clock)),
            _ => None,
        }
    }

    pub(super) fn of(row: &Call, number: usize, arguments: &[usize; 6]) -> Option<Self> {
        let is_deadline = |flags: u8| arguments[usize::from(flags)] & TIMER_ABSTIME != 0;
        let timer = |clock| Self { count: 2, clock: is_deadline(1).then_some(clock), ..Self::length(2) };
        Some(match number {
            SETITIMER => Self { count: 2, unit_ns: MICROSECOND, ..Self::length(1) },
            TIMER_SETTIME => timer(Clock::OfTimer(arguments[0] as u32)),
            TIMERFD_SETTIME => timer(Clock::OfDescriptor(arguments[0] as u32)),
            FUTEX => Self::of_futex(arguments[1])?,
            FUTEX_WAITV => Self::deadline(3, arguments[4]),
            FUTEX_WAIT => Self::deadline(4, arguments[5]),
            MQ_TIMEDSEND | MQ_TIMEDRECEIVE => Self::deadline(4, source::REALTIME),
            RT_SIGTIMEDWAIT => Self::length(2),
            SEMTIMEDOP => Self::length(3),
            RECVMMSG => Self::length(4),
            SETSOCKOPT if is_socket_timeout(arguments) && arguments[4] as u32 as usize == super::PAIR_BYTES => {
                Self { unit_ns: MICROSECOND, ..Self::length(3) }
            }
            _ => match row.timeout? {
                Timeout::Milliseconds(_) => return None,
                Timeout::Timeval(time) => Self { unit_ns: MICROSECOND, ..Self::length(time.into()) },
                Timeout::TimespecOrDeadline { time, flags } if is_deadline(flags) => {
                    Self::deadline(time.into(), arguments[0])
                }
                Timeout::Timespec(time) | Timeout::TimespecOrDeadline { time, .. } => Self::length(time.into()),
            },
        })
    }
}

/// What is left of a sleep, or the interval of a timer and what is left of that, which a call has written.
pub(super) struct Remaining {
    pub(super) address: usize,
    pub(super) count: usize,
    pub(super) unit_ns: u64,
}

impl Remaining {
    pub(super) fn of(number: usize, arguments: &[usize; 6], result: isize) -> Option<Self> {
        let (argument, count, unit_ns) = match (number, result) {
            (NANOSLEEP, EINTR) => (1, 1, 1),
            (CLOCK_NANOSLEEP, EINTR) if arguments[1] & TIMER_ABSTIME == 0 => (3, 1, 1),
            (GETSOCKOPT, 0) if is_socket_timeout(arguments) && has_whole_pair(arguments[4]) => (3, 1, MICROSECOND),
            (GETITIMER, 0) => (1, 2, MICROSECOND),
            (SETITIMER, 0) => (2, 2, MICROSECOND),
            (TIMER_GETTIME | TIMERFD_GETTIME, 0) => (1, 2, 1),
            (TIMER_SETTIME | TIMERFD_SETTIME, 0) => (3, 2, 1),
            _ => return None,
        };
        (arguments[argument] != 0).then_some(Self { address: arguments[argument], count, unit_ns })
    }
}
