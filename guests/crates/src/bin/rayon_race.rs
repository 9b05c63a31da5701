//! Sorts with rayon, and then runs two tasks at the same time. With an argument they update one counter without a lock.

use rayon::prelude::*;
use std::sync::Barrier;

static mut COUNTERS: [u64; 2] = [0; 2];

fn main() {
    rayon::ThreadPoolBuilder::new().num_threads(2).build_global().expect("the first pool");
    let mut numbers: Vec<u64> = (0..100_003).into_par_iter().map(|number| number * 7919 % 100_003).collect();
    numbers.par_sort();
    assert!(numbers.is_sorted());
    let both = Barrier::new(2);
    let count = |which: usize| {
        // SAFETY: none if both tasks use one counter. That is the planted race.
        unsafe { *std::hint::black_box(&raw mut COUNTERS[which]) += 1 };
        both.wait();
    };
    let second = usize::from(std::env::args().len() == 1);
    rayon::join(|| count(0), || count(second));
}
