//! Each thread owns a range of blocks to sort. One that has none left steals half of another's, by compare-and-swap.

use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Release};
use std::thread;

const BLOCK: usize = 256;

fn option(name: &str) -> usize {
    let value = std::env::args().skip_while(|word| word != name).nth(1);
    value.and_then(|value| value.parse().ok()).expect("usage: -t THREADS -n ITEMS")
}

/// Takes the first `share(length)` blocks from a range, which has its end in the upper half of the word.
fn take(range: &AtomicU64, share: fn(u64) -> u64) -> Option<(u64, u64)> {
    let start = |word: u64| word & 0xFFFF_FFFF;
    let length = |word: u64| (word >> 32) - start(word);
    let old =
        range.try_update(AcqRel, Acquire, |word| (length(word) > 0).then(|| word + share(length(word)))).ok()?;
    Some((start(old), start(old) + share(length(old))))
}

fn work(own: &AtomicU64, ranges: &[AtomicU64], blocks: &[Mutex<&mut [u32]>]) {
    while let Some((start, end)) = ranges.iter().find_map(|range| take(range, |length| length.div_ceil(2))) {
        own.store(end << 32 | start, Release);
        while let Some((block, _)) = take(own, |_| 1) {
            blocks[block as usize].lock().expect("no thread panics").sort_unstable();
        }
    }
}

fn main() {
    let mut numbers: Vec<u32> = (0..option("-n") as u32).map(|at| at.wrapping_mul(2_654_435_761)).collect();
    let blocks: Vec<_> = numbers.chunks_mut(BLOCK).map(Mutex::new).collect();
    // The first range has no owner.
    let ranges: Vec<_> = (0..=option("-t")).map(|_| AtomicU64::new(0)).collect();
    ranges[0].store((blocks.len() as u64) << 32, Release);
    thread::scope(|scope| {
        for own in &ranges[1..] {
            scope.spawn(|| work(own, &ranges, &blocks));
        }
    });
    assert!(numbers.chunks(BLOCK).all(<[u32]>::is_sorted));
}
