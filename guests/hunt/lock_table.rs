//! Two threads add to the same key of a store. A table of locks, one for each key, guards the read and the write.
//!
//! Bug (atomicity, depth 3): a thread that finds no lock for the key inserts one in a second critical section. Two
//! threads can each insert their own, and then one update can overwrite the other. `fixed` keeps the first lock.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, RwLock};
use std::thread;

static LOCKS: RwLock<BTreeMap<&str, Arc<Mutex<()>>>> = RwLock::new(BTreeMap::new());
static STORE: Mutex<BTreeMap<&str, usize>> = Mutex::new(BTreeMap::new());

fn lock_for(key: &'static str, fixed: bool) -> Arc<Mutex<()>> {
    if let Some(lock) = LOCKS.read().unwrap().get(key) {
        return Arc::clone(lock);
    }
    let mut locks = LOCKS.write().unwrap();
    if fixed {
        return Arc::clone(locks.entry(key).or_default());
    }
    let lock = Arc::default();
    locks.insert(key, Arc::clone(&lock));
    lock
}

fn upload(key: &'static str, bytes: usize, fixed: bool) {
    black_box((0..black_box(bytes)).fold(0, |sum: usize, at| (sum ^ at).wrapping_mul(16_777_619)));
    let lock = lock_for(key, fixed);
    let _guard = lock.lock().unwrap();
    let used = STORE.lock().unwrap().get(key).copied().unwrap_or(0);
    STORE.lock().unwrap().insert(key, used + bytes);
}

fn main() -> ExitCode {
    let fixed = std::env::args().nth(1).is_some_and(|word| word == "fixed");
    let threads = [20_000, 300_000].map(|bytes| thread::spawn(move || upload("quota", bytes, fixed)));
    for thread in threads {
        thread.join().unwrap();
    }
    ExitCode::from(u8::from(STORE.lock().unwrap()["quota"] != 320_000))
}
