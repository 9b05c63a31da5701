//! Chooses the visits to a place at which a thread stops under `--chaos`. It passes the others in translated code.
//!
//! A thread stops at each of its first visits, and then ever more rarely. The choice depends only on the seed, the thread
//! and the number of the visit. So the trials of `hunt --why` stop at the same visits, and a script can count those.

use super::{code, policy, script, stalls};
use crate::state::checked_memory;
use crate::state::thread::Thread;
use core::sync::atomic::Ordering::Relaxed;
use relive_dbi::{COUNTDOWN_DEPTHS, COUNTDOWNS, Context, Countdown, Gpr};
use relive_strategy::random;
use relive_sys::interpose::runtime_stack;
use relive_sys::linux::constants::PR_SET_NAME;

/// The countdowns of atomic instructions and of calls. The other points differ between runs, and must not share these.
const OF_SYNCHRONISATION: usize = 4096;
const FIRST_OF_OTHERS: usize = OF_SYNCHRONISATION + COUNTDOWN_DEPTHS;
/// After n times this many stops at a place, a thread passes up to n³ visits between two stops.
const STOPS_PER_STAGE: u64 = 64;
const PASSED_MAX: u64 = 1 << 13;
/// How the names of the threads begin with which a Java virtual machine compiles code.
const COMPILER_THREADS: [&[u8; 11]; 2] = [b"C1 Compiler", b"C2 Compiler"];

/// The number of the countdown for the instruction at `ip`.
pub(super) fn number_of(ip: u64) -> usize {
    let hash = random::output(ip) as usize;
    if code::synchronises(ip) {
        hash % OF_SYNCHRONISATION
    } else {
        FIRST_OF_OTHERS + hash % (COUNTDOWNS - FIRST_OF_OTHERS)
    }
}

/// Whether the strategy, a script or a stall has any use for the thread's points.
pub(super) fn has_points(thread: &Thread) -> bool {
    !thread.serial.recording.is_spared.get()
        && (policy::is_adversarial() || script::file().is_some() || stalls::is_on())
}

/// Counts a stop at `ip`, and returns how many visits pass before the next one.
fn draw(thread: &Thread, countdown: &Countdown, ip: u64) -> u16 {
    if !has_points(thread) {
        return PASSED_MAX as u16;
    }
    let stops = countdown.stops.load(Relaxed);
    // The count must keep changing, because it seeds the draw.
    countdown.stops.store(stops.checked_add(1).unwrap_or(u16::MAX / 2), Relaxed);
    let most = (u64::from(stops) / STOPS_PER_STAGE).pow(3).min(PASSED_MAX);
    let words = [thread.serial.recording.script.key.get(), ip, stops.into()];
    (words.into_iter().fold(policy::chaos().options_seed.load(Relaxed), script::mix) % (most + 1)) as u16
}

/// Whether this visit to the instruction before which the thread has stopped is a point.
pub(super) fn takes_instruction(thread: &Thread, context: &Context) -> bool {
    let stack_pointer = context.general[usize::from(Gpr::RSP.number())];
    let countdown = thread.serial.progress().countdowns.get(number_of(context.ip), stack_pointer);
    if countdown.left.load(Relaxed) != 0 {
        return false;
    }
    // Translated code has yet to count this visit.
    countdown.left.store(1 + draw(thread, countdown, context.ip), Relaxed);
    has_points(thread)
}

/// Whether a point follows the event that the thread is recording.
pub(super) fn takes_event(thread: &Thread) -> bool {
    let frame = runtime_stack::program_stack_pointer().zip(runtime_stack::program_return_address());
    let Some((stack_pointer, caller)) = frame else { return true };
    let number = random::output(caller as u64) as usize % OF_SYNCHRONISATION;
    let countdown = thread.serial.progress().countdowns.get(number, stack_pointer as u64);
    let left = countdown.left.load(Relaxed).checked_sub(1);
    countdown.left.store(left.unwrap_or_else(|| draw(thread, countdown, caller as u64)), Relaxed);
    left.is_none()
}

/// Called before a `prctl`. A thread that only compiles the program's code gets no points.
pub(super) fn note_name(thread: &Thread, &[option, address, ..]: &[usize; 6]) {
    let mut name = [0; COMPILER_THREADS[0].len()];
    if option == PR_SET_NAME && checked_memory::read(address, &mut name) {
        thread.serial.recording.is_spared.set(COMPILER_THREADS.contains(&&name));
    }
}
