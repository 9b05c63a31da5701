//! A deadlock of Rust's mutexes, which are futex words and do not store their holder.
use std::sync::{Barrier, Mutex};

static LOCKS: [Mutex<u32>; 2] = [Mutex::new(0), Mutex::new(0)];

fn main() {
    let both = Barrier::new(2);
    let take = |first: usize| {
        let _outer = LOCKS[first].lock();
        both.wait();
        let _inner = LOCKS[1 - first].lock(); // second lock
    };
    std::thread::scope(|scope| {
        scope.spawn(|| take(0));
        take(1);
    });
}
