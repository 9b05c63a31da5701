//! A test suite for `relive why`: two tests crash, two fail an assertion, and one deadlocks.
#![cfg(test)]

use std::sync::atomic::{AtomicPtr, AtomicU32, Ordering::SeqCst};
use std::sync::mpsc;
use std::thread;

static CURRENT: AtomicPtr<u32> = AtomicPtr::new(std::ptr::null_mut());
static TOTAL: AtomicU32 = AtomicU32::new(0);

#[test]
fn crashes() {
    thread::spawn(|| CURRENT.store(64 as *mut u32, SeqCst)).join().unwrap(); // crashes: stored
    let current = CURRENT.load(SeqCst); // crashes: read
    // SAFETY: none; this is the bug.
    assert_eq!(unsafe { *current }, 1);
}

#[test]
fn panics() {
    thread::spawn(|| TOTAL.store(7, SeqCst)).join().unwrap(); // panics: stored
    let total = TOTAL.load(SeqCst); // panics: read
    assert_eq!(total, 8);
}

#[test]
fn hangs() {
    let (_sender, receiver) = mpsc::channel::<()>();
    receiver.recv().unwrap(); // awaited
}

#[test]
fn joins() {
    TOTAL.store(5, SeqCst); // joins: stored
    let worker = thread::spawn(|| {
        let total = TOTAL.load(SeqCst); // joins: read
        assert_eq!(total, 8);
    });
    worker.join().unwrap();
}

#[test]
fn frees() {
    thread::spawn(|| CURRENT.store(64 as *mut u32, SeqCst)).join().unwrap(); // frees: stored
    // SAFETY: none; this is the bug.
    drop(unsafe { Box::from_raw(CURRENT.load(SeqCst)) });
}
