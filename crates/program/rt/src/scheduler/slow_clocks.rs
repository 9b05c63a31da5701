//! Takes relive's cost off the program's clocks, for a hunt that suspects this cost of a failure.
//!
//! All clocks run more slowly by one factor, in all processes, and waits and timers take that much longer. The trace has
//! the times that the program saw, so a replay needs none of this. For `--vary clock`, the wall clock is also ahead.
//!
//! Each system call of the program passes through [`convert`] once. Below that, in the scheduler too, all times are the
//! kernel's.

mod arguments;
mod timers;

use super::inputs::{nanoseconds, pair_of, read_pair, write_time};
use super::policy;
use arguments::{Given, Remaining};
use core::sync::atomic::Ordering::Relaxed;
use relive_sys::linux::clock;
use relive_sys::linux::syscall::number::ALARM;
use relive_syscall_table::{Call, Timeout};
use relive_trace::script::source;

const PAIR_BYTES: usize = size_of::<[u64; 2]>();

fn divisor() -> u64 {
    policy::chaos().clock_divisor.load(Relaxed).max(1).into()
}

#[inline]
pub(super) fn is_on() -> bool {
    divisor() > 1 || View::of(source::REALTIME).offset != 0
}

/// How the program sees one of the kernel's clocks.
#[derive(Clone, Copy, Debug)]
struct View {
    /// The kernel's time from which the clock runs more slowly.
    origin: u64,
    divisor: u64,
    /// How far it is set ahead.
    offset: u64,
}

impl View {
    /// `id` is any `clockid_t`.
    fn of(id: usize) -> Self {
        const BOOTTIME: usize = 7;
        const REALTIME_ALARM: usize = 8;
        const BOOTTIME_ALARM: usize = 9;
        const TAI: usize = 11;
        /// The low bits of the negative id of a device's clock. Other negative ids name the CPU time of some task.
        const DEVICE: i32 = 3;
        let clock = match usize::try_from(id as i32) {
            Ok(clock @ ..source::CLOCKS) => clock,
            Ok(REALTIME_ALARM | TAI) => source::REALTIME,
            Ok(BOOTTIME_ALARM) => BOOTTIME,
            Err(_) if id as i32 & 7 != DEVICE => source::CPU_CLOCKS[0],
            _ => return Self { origin: 0, divisor: 1, offset: 0 },
        };
        let chaos = policy::chaos();
        let offset = if source::WALL_CLOCKS.contains(&clock) { chaos.wall_clock_offset_ns.load(Relaxed) } else { 0 };
        Self { origin: chaos.clock_origins[clock].load(Relaxed), divisor: divisor(), offset }
    }

    fn shown(self, real: u64) -> u64 {
        let slowed = real.checked_sub(self.origin).map_or(real, |passed| self.origin + passed / self.divisor);
        slowed.saturating_add(self.offset)
    }

    /// The inverse of [`Self::shown`]. Only 0 gives 0, because that disarms a timer, where any other past time fires it.
    fn real(self, shown: u64) -> u64 {
        let slowed = shown.saturating_sub(self.offset).max(shown.min(1));
        let ahead = slowed.checked_sub(self.origin);
        ahead.map_or(slowed, |ahead| self.origin.saturating_add(ahead.saturating_mul(self.divisor)))
    }
}

/// What the program sees when the kernel's `clock` shows `real`.
pub(super) fn shown(clock: usize, real: u64) -> u64 {
    View::of(clock).shown(real)
}

/// How long a real time seems to the program.
pub(super) fn shown_length(length: u64) -> u64 {
    length / divisor()
}

/// How long a time of the program really takes.
pub(super) fn real_length(length: u64) -> u64 {
    length.saturating_mul(divisor())
}

/// The program's times at `address`, as the kernel must get them. One that is invalid or very distant stays as it is.
fn real_pairs(given: Given, address: usize) -> Option<[[u64; 2]; 2]> {
    let mut pairs = [[0; 2]; 2];
    for (index, pair) in pairs.iter_mut().enumerate().take(given.count) {
        *pair = read_pair(address.wrapping_add(index * PAIR_BYTES))?;
        let time = nanoseconds(*pair, given.unit_ns);
        if pair_of(time, given.unit_ns) == *pair {
            let real = match given.clock {
                Some(clock) if index + 1 == given.count => View::of(clock.id(time)).real(time),
                _ => real_length(time),
            };
            *pair = pair_of(real, given.unit_ns);
        }
    }
    Some(pairs)
}

/// Converts `count` lengths that the kernel has written at `from`, and writes them to `to`.
fn shorten(from: usize, to: usize, count: usize, unit_ns: u64) {
    for offset in (0..count).map(|index| index * PAIR_BYTES) {
        if let Some(pair) = read_pair(from + offset) {
            // A timer with a remaining time of 0 would seem to be disarmed.
            let units = nanoseconds(pair, unit_ns).div_ceil(divisor() * unit_ns);
            write_time(to + offset, units.saturating_mul(unit_ns), unit_ns);
        }
    }
}

/// After how long the call gives up, or the timer expires that it starts.
pub(super) fn limit_ns(row: &Call, number: usize, arguments: &[usize; 6]) -> Option<u64> {
    if let Some(Timeout::Milliseconds(index)) = row.timeout {
        return Some(u64::try_from(arguments[usize::from(index)] as i32).ok()? * 1_000_000);
    }
    let given = Given::of(row, number, arguments)?;
    let address = arguments[given.argument].wrapping_add((given.count - 1) * PAIR_BYTES);
    let time = nanoseconds(read_pair(address)?, given.unit_ns);
    let Some(clock) = given.clock.map(|clock| clock.id(time)) else { return Some(time) };
    Some(time.saturating_sub(shown(clock, clock::now(clock))))
}

/// Has `call` make a system call with the kernel's times in place of the program's, and converts those that it returns.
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
    let given = Given::of(row, number, arguments);
    let converted = given.and_then(|given| Some((given, real_pairs(given, arguments[given.argument])?)));
    let mut room = [[0; 2]; 2];
    if let Some((given, pairs)) = converted {
        room = pairs;
        real[given.argument] = room.as_mut_ptr().expose_provenance();
    }
    let result = call(&real);
    // `select`, `ppoll` and `recvmmsg` update their argument.
    if let Some((given, pairs)) = converted
        && room != pairs
    {
        shorten(real[given.argument], arguments[given.argument], given.count, given.unit_ns);
    }
    if let Some(Remaining { address, count, unit_ns }) = Remaining::of(number, arguments, result) {
        shorten(address, address, count, unit_ns);
    }
    timers::after_call(number, arguments, result);
    result
}

#[cfg(test)]
mod tests {
    use super::View;

    const VIEW: View = View { origin: 1000, divisor: 4, offset: 500 };

    #[test]
    fn a_deadline_passes_when_the_program_sees_its_time() {
        for deadline in [600, 1499, 1500, 1501, 9999] {
            let real = VIEW.real(deadline);
            assert_eq!([VIEW.shown(real - 1), VIEW.shown(real)], [deadline - 1, deadline]);
        }
    }

    #[test]
    fn only_zero_disarms_a_timer() {
        assert_eq!([0, 1, 500, u64::MAX].map(|deadline| VIEW.real(deadline)), [0, 1, 1, u64::MAX]);
    }
}
