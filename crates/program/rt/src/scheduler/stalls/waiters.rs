//! Remembers which thread has last waited on a futex, so that a wake-up is known by the thread that it concerns.

use crate::scheduler::{policy, recording};
use crate::state::thread::Thread;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;
use relive_strategy::random;

/// Stands for a thread that only compiles the program's code.
const SPARED: u64 = u64::MAX;

/// The waiter's key, by a hash of the futex's address. A collision only gives a visit another place.
static KEYS: [AtomicU64; 1024] = [const { AtomicU64::new(0) }; _];

fn key_at(futex: usize) -> &'static AtomicU64 {
    &KEYS[random::output(futex as u64) as usize % KEYS.len()]
}

pub(in crate::scheduler) fn waits(thread: &Thread, futex: usize) {
    if policy::is_chaotic() {
        let state = &thread.serial.recording;
        key_at(futex).store(if state.is_spared.get() { SPARED } else { state.script.key.get() }, Relaxed);
    }
}

/// Requests a point of the thread, which has woken a waiter. Most wake-ups in a JVM concern only its compilers.
pub(in crate::scheduler) fn has_woken(thread: &Thread, futex: usize) {
    match key_at(futex).load(Relaxed) {
        SPARED => recording::request_point(thread),
        key => {
            thread.serial.recording.stalls.woken.set(key);
            recording::request_point_after_wake(thread);
        }
    }
}
