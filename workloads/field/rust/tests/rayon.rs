//! Ordinary tests that use rayon's global pool.

use rayon::prelude::*;

#[test]
fn sorts() {
    let mut numbers: Vec<u64> = (0..100_003).into_par_iter().map(|number| number * 7919 % 100_003).collect();
    numbers.par_sort();
    assert!(numbers.into_iter().eq(0..100_003));
}

#[test]
fn adds_up() {
    let digits: usize = (0..100_000).into_par_iter().map(|number| number.to_string().len()).sum();
    assert_eq!(digits, 488_890);
}
