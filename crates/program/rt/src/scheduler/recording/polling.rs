//! Recognises a thread that polls without `pause` or a system call, as one does that tests a variable under a lock.
//!
//! No other thread runs meanwhile. So a thread that comes back to an instruction with the same registers and the same top
//! of its stack will most likely go round until its slice ends. A *probe* looks for that at a few consecutive ticks.
//! Probes become rarer while they find nothing, or only what they have found before. A wrong guess costs a context switch.

use crate::state::checked_memory;
use relive_dbi::Context;
use relive_trace::mpi::mix;

/// The ticks between two probes: after one that has found a new poll, at a thread's start, and at most.
const INTERVAL_MIN: u64 = 1 << 4;
const FIRST_INTERVAL: u64 = 1 << 14;
const INTERVAL_MAX: u64 = 1 << 22;
/// The same while the thread keeps polling in one state.
const POLLING_INTERVAL_MAX: u64 = 1 << 17;
/// The most ticks in one round of a loop that a probe recognises.
const ROUND_TICKS_MAX: u32 = 32;
/// The bytes of the stack that count, from the start of the red zone.
const STACK_BYTES: usize = 384;
const RED_ZONE_BYTES: usize = 128;
const RSP: usize = 4;

/// The probes of one thread.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probes {
    interval: u64,
    /// The tick from which the thread wants to stop.
    next_tick: u64,
    running: Option<Probe>,
    /// Identifies the loop and the state in which the thread last polled.
    last_found: u32,
    /// How many polls it has found.
    count: u32,
}

#[derive(Clone, Copy, Debug)]
enum Probe {
    /// It waits for the hash of the registers to come back. Reading the stack takes a system call, so only a second round
    /// compares that. `least` is the least hash in the round, which does not depend on where the round began.
    Looks { registers: u32, stack: Option<u32>, least: u32, ticks: u32 },
    /// The thread polls, and goes on for so many ticks. If it always stopped at one place, it might always hold the lock.
    Waits(u32),
}

fn hash_of_registers(context: &Context) -> u32 {
    context.general.into_iter().fold(mix(0, context.ip), mix)
}

fn hash_of_stack(context: &Context) -> u32 {
    let mut stack = [0; STACK_BYTES];
    // At the end of a stack the registers must do.
    checked_memory::read((context.general[RSP] as usize).wrapping_sub(RED_ZONE_BYTES), &mut stack);
    stack.as_chunks::<8>().0.iter().map(|word| u64::from_le_bytes(*word)).fold(0, mix)
}

impl Probes {
    pub(super) const NEW: Self =
        Self { interval: FIRST_INTERVAL, next_tick: FIRST_INTERVAL, running: None, last_found: 0, count: 0 };

    /// How many ticks the thread may make after `now` before it should stop.
    pub(super) fn ticks_left(self, now: u64) -> u64 {
        if self.running.is_some() { 0 } else { self.next_tick.saturating_sub(now) }
    }

    /// A probe ends with its run, because other threads may have changed what the thread polls.
    pub(super) fn at_new_run(mut self, now: u64) -> Self {
        if self.running.is_some() {
            self.end_probe(now);
        }
        self
    }

    /// Takes a stop at tick `now`, and returns whether the thread should yield because it polls.
    pub(super) fn at_stop(&mut self, context: &Context, now: u64, has_rival: impl FnOnce() -> bool) -> bool {
        match self.running {
            None if now < self.next_tick => {}
            None if !has_rival() => self.give_up(now),
            None => {
                let registers = hash_of_registers(context);
                self.running = Some(Probe::Looks { registers, stack: None, least: registers, ticks: 0 });
            }
            Some(Probe::Looks { ticks: ROUND_TICKS_MAX, .. }) => self.give_up(now),
            Some(Probe::Looks { registers, stack, least, ticks }) => match (hash_of_registers(context), stack) {
                (other, _) if other != registers => {
                    self.running = Some(Probe::Looks { registers, stack, least: least.min(other), ticks: ticks + 1 });
                }
                (_, None) => {
                    self.running =
                        Some(Probe::Looks { registers, stack: Some(hash_of_stack(context)), least, ticks: 0 });
                }
                (_, Some(stack)) if stack == hash_of_stack(context) => self.found(least, ticks + 1),
                _ => self.give_up(now),
            },
            Some(Probe::Waits(0)) => {
                self.end_probe(now);
                return true;
            }
            Some(Probe::Waits(ticks)) => self.running = Some(Probe::Waits(ticks - 1)),
        }
        false
    }

    fn found(&mut self, state: u32, round_ticks: u32) {
        let is_new = core::mem::replace(&mut self.last_found, state) != state;
        self.interval = if is_new { INTERVAL_MIN } else { (2 * self.interval).min(POLLING_INTERVAL_MAX) };
        self.count = self.count.wrapping_add(1);
        self.running = Some(Probe::Waits((mix(self.count, state.into()) >> 8) % round_ticks));
    }

    fn give_up(&mut self, now: u64) {
        self.interval = (4 * self.interval).min(INTERVAL_MAX);
        self.end_probe(now);
    }

    fn end_probe(&mut self, now: u64) {
        (self.next_tick, self.running) = (now + self.interval, None);
    }
}
