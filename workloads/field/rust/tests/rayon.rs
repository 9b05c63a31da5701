//! Ordinary tests that use rayon's global pool. `$SCALE` multiplies their work.

use rayon::prelude::*;

fn scale() -> u64 {
    std::env::var("SCALE").map_or(1, |text| text.parse().unwrap())
}

#[test]
fn sorts() {
    let size = 100_003 * scale();
    let mut numbers: Vec<u64> = (0..size).into_par_iter().map(|number| number * 7919 % size).collect();
    numbers.par_sort();
    assert!(numbers.into_iter().eq(0..size));
}

#[test]
fn adds_up() {
    let numbers = (0..100_000 * scale()).into_par_iter();
    let digits: usize = numbers.map(|number| (number % 100_000).to_string().len()).sum();
    assert_eq!(digits as u64, 488_890 * scale());
}
