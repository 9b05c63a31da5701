//! A test whose two threads take two mutexes in opposite orders, while the harness waits with a time limit.

use std::sync::{Barrier, Mutex};

static NAMES: Mutex<u32> = Mutex::new(0);
static SIZES: Mutex<u32> = Mutex::new(0);
static BOTH: Barrier = Barrier::new(2);

fn add(from: &Mutex<u32>, to: &Mutex<u32>) {
    let amount = from.lock().unwrap(); // takes
    BOTH.wait();
    *to.lock().unwrap() += *amount; // guilty
}

#[test]
fn two_orders() {
    let other = std::thread::spawn(|| add(&SIZES, &NAMES));
    add(&NAMES, &SIZES);
    other.join().unwrap();
}
