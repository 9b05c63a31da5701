//! An owner and a thief share the jobs of a deque, and each job must run once.

use crossbeam_deque::Worker;
use std::sync::atomic::{AtomicBool, Ordering};

const JOBS: u32 = 300;

fn main() {
    let worker = Worker::new_lifo();
    let stealer = worker.stealer();
    let is_done = AtomicBool::new(false);
    let mut taken = Vec::new();
    std::thread::scope(|scope| {
        let thief = scope.spawn(|| {
            let mut stolen = Vec::new();
            while !is_done.load(Ordering::Acquire) {
                match stealer.steal().success() {
                    Some(job) => stolen.push(job),
                    None => std::thread::yield_now(),
                }
            }
            stolen
        });
        for first in (0..JOBS).step_by(3) {
            (first..first + 3).for_each(|job| worker.push(job));
            taken.extend(std::iter::from_fn(|| worker.pop()));
        }
        is_done.store(true, Ordering::Release);
        taken.extend(thief.join().unwrap());
    });
    taken.sort_unstable();
    assert!(taken.into_iter().eq(0..JOBS));
}
