//! Gives the trials of `relive hunt --why` the times and the random bytes that the failed run had.
//!
//! The hunt's own runs only log what they read. In a trial, read number N of a source gets what read number N got there. So
//! a trial with the same schedule sees the same values, and one with another schedule sees values that depend on nothing
//! else. A clock never goes back, and it moves on by the length of each wait that expires.

use super::{script, slow_clocks, stalls};
use crate::state::checked_memory;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;
use relive_sys::linux::clock::{self, Deadline};
use relive_sys::linux::constants::TIMER_ABSTIME;
use relive_sys::linux::syscall::number::{CLOCK_GETTIME, GETRANDOM, GETTIMEOFDAY, READ, TIME};
use relive_sys::linux::syscall::{self};
use relive_syscall_table::{Call, Timeout};
use relive_trace::script::{NOT_GIVEN, ScriptFile, source};

const SECOND: u64 = 1_000_000_000;
/// Beyond the log, each read moves a clock on by this much, so that a loop which waits for a time ends.
const STEP_NS: u64 = 2000;
/// How far a coarse clock may lag behind.
pub(super) const COARSE_NS: u64 = 10_000_000;
/// The device numbers of `/dev/random` and `/dev/urandom`.
const RANDOM_DEVICES: [u64; 2] = [0x108, 0x109];
/// Of a longer read, the rest stays as the kernel has made it.
const RANDOM_BYTES_MAX: usize = 1 << 16;

/// For each source, the last value that the process has read, and the least that it may read next.
static LAST: [AtomicU64; source::COUNT] = [const { AtomicU64::new(0) }; _];
static FLOOR: [AtomicU64; source::COUNT] = [const { AtomicU64::new(0) }; _];

/// Whether inputs are logged, given or changed.
#[inline]
pub(crate) fn is_on() -> bool {
    script::file().is_some() || slow_clocks::is_on()
}

/// The file, if it has inputs for this process.
fn giver() -> Option<&'static ScriptFile> {
    script::file().filter(|file| file.given_to.load(Relaxed) == script::process_key())
}

/// Returns what an instruction gets from `source` in place of `real`.
pub(crate) fn exchange_for_instruction(source: usize, real: u64) -> u64 {
    exchange_value(source, real, false)
}

/// The same for a system call.
fn exchange(source: usize, real: u64) -> u64 {
    exchange_value(source, real, true)
}

fn exchange_value(source: usize, real: u64, is_of_call: bool) -> u64 {
    let Some(file) = giver() else {
        if let Some(file) = script::file()
            && let Some([tag, value]) = file.inputs.get(file.input_count.fetch_add(1, Relaxed) as usize)
        {
            tag.store(source::tag(script::process_key(), source), Relaxed);
            value.store(real, Relaxed);
        }
        return real;
    };
    let [next, end] = &file.given_ranges[source];
    if end.load(Relaxed) == NOT_GIVEN {
        return real;
    }
    stalls::calls::note_input(source, is_of_call);
    let index = next.fetch_add(1, Relaxed);
    let logged =
        file.given.get(index as usize).filter(|_word| index < end.load(Relaxed)).map(|word| word.load(Relaxed));
    let last = LAST[source].load(Relaxed);
    let value = match logged {
        Some(logged) if source == source::RANDOM => logged,
        None if source == source::RANDOM => script::mix(last ^ file.given_seed.load(Relaxed), index),
        Some(logged) => logged.max(last).max(FLOOR[source].load(Relaxed)),
        None if last == 0 => real,
        None => last.max(FLOOR[source].load(Relaxed)) + STEP_NS,
    };
    LAST[source].store(value, Relaxed);
    value
}

pub(super) fn read_pair(address: usize) -> Option<[u64; 2]> {
    let mut words = [[0; 8]; 2];
    checked_memory::read(address, words.as_flattened_mut()).then(|| words.map(u64::from_ne_bytes))
}

pub(super) fn nanoseconds([seconds, fraction]: [u64; 2], unit_ns: u64) -> u64 {
    seconds.saturating_mul(SECOND).saturating_add(fraction.saturating_mul(unit_ns))
}

pub(super) fn pair_of(time: u64, unit_ns: u64) -> [u64; 2] {
    [time / SECOND, time % SECOND / unit_ns]
}

pub(super) fn write_time(address: usize, time: u64, unit_ns: u64) {
    checked_memory::write(address, pair_of(time, unit_ns).map(u64::to_ne_bytes).as_flattened());
}

/// Exchanges the `struct timespec` or `struct timeval` at `address`.
fn exchange_time(source: usize, address: usize, unit_ns: u64) {
    let Some(real) = read_pair(address) else { return };
    write_time(address, exchange(source, slow_clocks::shown(source, nanoseconds(real, unit_ns))), unit_ns);
}

fn exchange_random(address: usize, count: usize) {
    for offset in (0..count.min(RANDOM_BYTES_MAX)).step_by(8) {
        let mut word = [0; 8];
        let length = (count - offset).min(8);
        checked_memory::read(address + offset, &mut word[..length]);
        checked_memory::write(
            address + offset,
            &exchange(source::RANDOM, u64::from_ne_bytes(word)).to_ne_bytes()[..length],
        );
    }
}

/// Called after a system call of a recording, before its record is written. Returns its result.
pub(crate) fn after_call(number: usize, &[first, second, ..]: &[usize; 6], result: isize) -> isize {
    let Ok(count) = usize::try_from(result) else { return result };
    match number {
        CLOCK_GETTIME if (first as u32 as usize) < source::CLOCKS => exchange_time(first as u32 as usize, second, 1),
        CLOCK_GETTIME if let Some(real) = read_pair(second) => {
            write_time(second, slow_clocks::shown(first, nanoseconds(real, 1)), 1);
        }
        GETTIMEOFDAY => exchange_time(source::REALTIME, first, 1000),
        TIME => {
            let now = slow_clocks::shown(source::REALTIME_COARSE, clock::now(source::REALTIME_COARSE));
            let seconds = exchange(source::REALTIME_COARSE, now) / SECOND;
            checked_memory::write(first, &seconds.to_ne_bytes());
            return seconds as isize;
        }
        GETRANDOM => exchange_random(first, count),
        READ if syscall::file_stat(first as u32).is_some_and(|file| RANDOM_DEVICES.contains(&file.device)) => {
            exchange_random(second, count);
        }
        _ => {}
    }
    result
}

/// The time limit of a wait in a trial, by the clocks that the program sees.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limit {
    /// How long the wait takes if it expires.
    pub(super) length_ns: u64,
    /// What each clock shows at least after that.
    floors: [u64; source::CLOCKS],
}

impl Limit {
    /// The limit that the `struct timespec` at `address` gives. It is a time of `clock`, or else a length.
    fn of_timespec(address: usize, clock: Option<usize>) -> Option<Self> {
        giver()?;
        Self::of_time(nanoseconds(read_pair(address)?, 1), clock)
    }

    /// The same for one that has been converted for the kernel.
    pub(super) fn of_real_timespec(address: usize, clock: Option<usize>) -> Option<Self> {
        giver()?;
        let real = nanoseconds(read_pair(address)?, 1);
        Self::of_time(clock.map_or(slow_clocks::shown_length(real), |clock| slow_clocks::shown(clock, real)), clock)
    }

    fn of_time(time: u64, clock: Option<usize>) -> Option<Self> {
        let Some(clock) = clock else { return Self::after(time) };
        let now = LAST[..source::CLOCKS].get(clock)?.load(Relaxed);
        let floors = core::array::from_fn(|other| if other == clock { time } else { 0 });
        (now != 0).then_some(Self { length_ns: time.saturating_sub(now), floors })
    }

    fn after(length_ns: u64) -> Option<Self> {
        giver()?;
        let floor = |clock: usize| match LAST[clock].load(Relaxed) {
            0 => 0,
            _ if source::CPU_CLOCKS.contains(&clock) => 0,
            now if source::COARSE_CLOCKS.contains(&clock) => now.saturating_add(length_ns.saturating_sub(COARSE_NS)),
            now => now.saturating_add(length_ns),
        };
        Some(Self { length_ns, floors: core::array::from_fn(floor) })
    }

    /// The limit of a call with this `row`. A deadline in `arguments` is changed to one by the kernel's clock, in `room`.
    pub(crate) fn of_call(row: &Call, arguments: &mut [usize; 6], room: &mut [u64; 2]) -> Option<Self> {
        match row.timeout? {
            Timeout::Milliseconds(index) => {
                Self::after(u64::try_from(arguments[usize::from(index)] as i32).ok()? * 1_000_000)
            }
            Timeout::Timeval(index) => Self::after(nanoseconds(read_pair(arguments[usize::from(index)])?, 1000)),
            Timeout::TimespecOrDeadline { time, flags } if arguments[usize::from(flags)] & TIMER_ABSTIME != 0 => {
                let limit = Self::of_timespec(arguments[usize::from(time)], Some(arguments[0]))?;
                let end = slow_clocks::shown(arguments[0], clock::now(arguments[0])).saturating_add(limit.length_ns);
                *room = pair_of(end, 1);
                arguments[usize::from(time)] = room.as_ptr().expose_provenance();
                Some(limit)
            }
            Timeout::Timespec(index) | Timeout::TimespecOrDeadline { time: index, .. } => {
                Self::of_timespec(arguments[usize::from(index)], None)
            }
        }
    }

    pub(super) fn deadline(&self, extra_ns: u64) -> Deadline {
        Deadline::after(slow_clocks::real_length(self.length_ns).saturating_add(extra_ns))
    }

    /// Called when the wait has expired.
    pub(crate) fn expire(&self) {
        FLOOR.iter().zip(self.floors).for_each(|(floor, least)| _ = floor.fetch_max(least, Relaxed));
    }
}
