//! Logs the racing accesses of an attempt, and finds the pairs in which one thread's access follows another's.

use super::search;
use core::sync::atomic::Ordering::Relaxed;
use relive_sys::sync::lock::Lock;
use relive_trace::control::search::{Logged, THREAD_LOGS};

const MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;
const LOCATION_BITS: u32 = 10;
/// Threads share a place in [`Location::reads`] if their indices are equal modulo this.
const READERS: usize = 8;
/// A write counts as dense after this many racing accesses without an event.
const DENSE_AFTER: u64 = 1000;
const NOTHING: Logged = Logged::of([0; 6]);

/// The last write of a location, and each thread's last read since then.
#[derive(Clone, Copy)]
struct Location {
    key: u64,
    write: Logged,
    reads: [Logged; READERS],
}

const UNUSED: Location = Location { key: 0, write: NOTHING, reads: [NOTHING; READERS] };

/// A location replaces one with the same hash. That costs the search a suggestion, and changes no schedule.
static LOCATIONS: Lock<[Location; 1 << LOCATION_BITS]> = Lock::new([UNUSED; 1 << LOCATION_BITS]);

/// Called before the access to the location `key` is made.
pub(super) fn log(now: &Logged, key: u64) {
    let thread = now.access.thread;
    search().recent[thread as usize % THREAD_LOGS].push(now.row());
    let mut locations = LOCATIONS.lock();
    let location = &mut locations[(key.wrapping_mul(MULTIPLIER) >> (64 - LOCATION_BITS)) as usize];
    if location.key != key {
        *location = Location { key, ..UNUSED };
    }
    let last_read = core::mem::replace(&mut location.reads[thread as usize % READERS], *now).access;
    if last_read.ip == 0 || last_read.thread != thread {
        log_conflict(&location.write, now);
    }
    if now.is_write {
        for read in &location.reads {
            log_conflict(read, now);
        }
        *location = Location { key, write: *now, ..UNUSED };
        search().dense_writes.fetch_add((now.access.number > DENSE_AFTER).into(), Relaxed);
    }
}

fn log_conflict(first: &Logged, second: &Logged) {
    if first.access.ip == 0 || first.access.thread == second.access.thread {
        return;
    }
    search().conflicts.push(first.row());
    search().conflicts.push(second.row());
    let words = first.access.words().into_iter().chain(second.access.words());
    // A sum does not depend on the order of unrelated conflicts.
    search()
        .checksum
        .fetch_add(words.fold(1, |hash, word| (hash ^ word).wrapping_mul(MULTIPLIER).rotate_left(29)), Relaxed);
}
