//! The main thread sends two messages to a consumer, and unparks the consumer only if it has said that it sleeps.
//!
//! Bug (lost wake-up, depth 2): the consumer finds the queue empty and then sets its flag. A message in between is not
//! followed by an unpark, and after the last message the consumer sleeps forever. `fixed` looks at the queue again
//! after it has set the flag.

use std::collections::VecDeque;
use std::hint::black_box;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;

const MESSAGE_BYTES: [u32; 2] = [10_000, 500_000];

static QUEUE: Mutex<VecDeque<u32>> = Mutex::new(VecDeque::new());
static SLEEPING: AtomicBool = AtomicBool::new(false);

fn checksum(bytes: u32) -> u32 {
    (0..black_box(bytes)).fold(0, |sum, at| (sum ^ at).wrapping_mul(16_777_619))
}

fn send(message: u32, consumer: &thread::Thread) {
    QUEUE.lock().unwrap().push_back(message);
    if SLEEPING.load(SeqCst) {
        consumer.unpark();
    }
}

fn receive(fixed: bool) -> u32 {
    loop {
        if let Some(message) = QUEUE.lock().unwrap().pop_front() {
            return message;
        }
        SLEEPING.store(true, SeqCst);
        if !fixed || QUEUE.lock().unwrap().is_empty() {
            thread::park();
        }
        SLEEPING.store(false, SeqCst);
    }
}

fn main() {
    let fixed = std::env::args().nth(1).is_some_and(|word| word == "fixed");
    let consumer = thread::spawn(move || MESSAGE_BYTES.map(|_| receive(fixed)));
    let sent = MESSAGE_BYTES.map(|bytes| {
        let message = checksum(bytes);
        send(message, consumer.thread());
        message
    });
    assert_eq!(consumer.join().unwrap(), sent);
}
