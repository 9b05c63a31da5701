//! A race on `GUEST`, which is handed over through a relaxed flag.

use std::sync::atomic::{AtomicBool, Ordering};

static READY: AtomicBool = AtomicBool::new(false);
static mut GUEST: u32 = 0;

fn main() {
    let other = std::thread::spawn(|| {
        // SAFETY: the static is aligned and lives for ever. The race on it is deliberate.
        unsafe { (&raw mut GUEST).write_volatile(1) };
        READY.store(true, Ordering::Relaxed);
    });
    while !READY.load(Ordering::Relaxed) {
        std::thread::yield_now();
    }
    // SAFETY: the static is aligned and lives for ever. The race on it is deliberate.
    unsafe { (&raw mut GUEST).write_volatile(2) };
    other.join().unwrap();
}
