//! The only thread of tokio's blocking pool waits for a task that is queued behind it. Then the program gives up.

use std::sync::{Arc, Barrier, mpsc};

fn main() {
    let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
    // These leave copies of themselves on stacks.
    runtime.block_on(runtime.spawn_blocking(|| ())).unwrap();
    let spawned = std::thread::scope(|scope| scope.spawn(|| runtime.spawn_blocking(|| ())).join().unwrap());
    runtime.block_on(spawned).unwrap();

    let gate = Arc::new(Barrier::new(2));
    let other = Arc::clone(&gate);
    let (sender, started) = mpsc::channel();
    runtime.spawn_blocking(move || {
        sender.send(()).unwrap();
        gate.wait();
    });
    started.recv().unwrap();
    runtime.spawn_blocking(move || other.wait()); // never starts
    std::process::exit(1);
}
