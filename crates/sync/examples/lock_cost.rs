//! Measures what relive-sync's objects cost in a program that is not recorded, against std's locks.
//!
//! The two locks take turns in short slices, so that a change in the machine's speed affects both. The output is the
//! median time of an access to each, in nanoseconds. `cargo xtask bench --library` runs this program.
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "an example prints its results")]

use relive_sync::{Exclusive, Shared};
use std::hint::black_box;
use std::sync::{Barrier, Mutex, PoisonError, RwLock};
use std::thread;
use std::time::Instant;

const SLICES: usize = 21;

/// Gives each lock a cache line of its own. Otherwise the stack's address would decide whether it spans two.
#[repr(align(128))]
struct Aligned<T>(T);

/// The nanoseconds per access of one thread, while `threads` threads make `accesses` each.
#[inline(never)]
fn slice(threads: usize, accesses: u32, access: &(impl Fn() + Sync)) -> f64 {
    let barrier = Barrier::new(threads);
    let work = || {
        barrier.wait();
        let start = Instant::now();
        (0..accesses).for_each(|_| access());
        start.elapsed()
    };
    let longest = thread::scope(|scope| {
        let others: Vec<_> = (1..threads).map(|_| scope.spawn(work)).collect();
        let own = work();
        others.into_iter().map(|other| other.join().expect("a thread has panicked")).fold(own, Ord::max)
    });
    longest.as_secs_f64() * 1e9 / f64::from(accesses)
}

fn compare(threads: usize, accesses: u32, plain: impl Fn() + Sync, relive: impl Fn() + Sync) {
    let mut times = [Vec::new(), Vec::new()];
    // In the order 0, 1, 1, 0, neither lock always runs first.
    for side in [0, 1, 1, 0].into_iter().cycle().take(2 * SLICES) {
        times[side].push(if side == 0 { slice(threads, accesses, &plain) } else { slice(threads, accesses, &relive) });
    }
    let [plain, relive] = times.map(|mut times| {
        times.sort_by(f64::total_cmp);
        times[SLICES / 2]
    });
    println!("plain_ns={plain:.3} relive_ns={relive:.3}");
}

/// Returns `None` if the arguments are wrong.
fn run() -> Option<()> {
    let mut words = std::env::args().skip(1);
    let operation = words.next();
    let threads = words.next().map_or(Some(1), |word| word.parse().ok().filter(|count| (1..=64).contains(count)))?;
    let accesses = words.next().map_or(Some(20_000), |word| word.parse().ok().filter(|&count| count > 0))?;
    if words.next().is_some() {
        return None;
    }
    let (rw_lock, shared) = (Aligned(RwLock::new(0_u64)), Aligned(Shared::new(0_u64)));
    let (mutex, exclusive) = (Aligned(Mutex::new(0_u64)), Aligned(Exclusive::new(0_u64)));
    match operation.as_deref().unwrap_or("lock") {
        "read" => compare(
            threads,
            accesses,
            || _ = black_box(*rw_lock.0.read().unwrap_or_else(PoisonError::into_inner)),
            || _ = black_box(*shared.0.read()),
        ),
        "write" => compare(
            threads,
            accesses,
            || *rw_lock.0.write().unwrap_or_else(PoisonError::into_inner) += 1,
            || *shared.0.write() += 1,
        ),
        "lock" => compare(
            threads,
            accesses,
            || *mutex.0.lock().unwrap_or_else(PoisonError::into_inner) += 1,
            || *exclusive.0.lock() += 1,
        ),
        _ => return None,
    }
    Some(())
}

fn main() {
    if run().is_none() {
        eprintln!("usage: lock_cost [read|write|lock [THREADS (1 to 64) [ACCESSES per thread and slice]]]");
        std::process::exit(2);
    }
}
