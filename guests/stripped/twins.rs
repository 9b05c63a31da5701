//! Programs with a data race, and their correct twins: `twins NAME racy` and `twins NAME locked`. Those in `correct`
//! have no twin.

use std::cell::UnsafeCell;
use std::collections::HashMap;
use std::hint::black_box;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Barrier, Condvar, Mutex, OnceLock, RwLock, mpsc};
use std::thread;
use std::time::Duration;

#[derive(Default)]
struct Data {
    hits: u64,
    log: Vec<u64>,
    text: String,
    table: HashMap<u64, u64>,
    last: Option<Box<u64>>,
}

#[derive(Default)]
struct Shared(UnsafeCell<Data>, Mutex<()>);

// SAFETY: none; this is the bug.
unsafe impl Sync for Shared {}

fn step(name: &str, data: &mut Data, id: u64) {
    match name {
        "hits" => data.hits += id,
        "vector" => data.log.push(id),
        "string" => data.text.push_str(&id.to_string()),
        "table" => _ = data.table.insert(id, id),
        "box" => data.last = Some(Box::new(id)),
        _ => panic!("no such program"),
    }
}

fn twins(name: &str, is_locked: bool) {
    let shared = Arc::new(Shared::default());
    in_threads(|id| {
        let shared = Arc::clone(&shared);
        thread::sleep(Duration::from_millis(30 * id));
        let held = is_locked.then(|| shared.1.lock().unwrap());
        // SAFETY: none, unless the lock is held.
        step(name, unsafe { &mut *shared.0.get() }, id);
        drop(held);
        // A thread's end would order it with the other one, through the counts of `Arc`.
        thread::sleep(Duration::from_millis(100));
    });
}

fn in_threads(run: impl Fn(u64) + Sync) {
    thread::scope(|scope| {
        for id in 1..=2 {
            let run = &run;
            scope.spawn(move || run(id));
        }
    });
}

fn correct(name: &str) {
    const ROUNDS: u64 = 100;
    match name {
        "mutex" => {
            let (log, changed) = (Mutex::new(Vec::new()), Condvar::new());
            in_threads(|id| {
                for _ in 0..ROUNDS {
                    changed.wait_while(log.lock().unwrap(), |log| log.last() == Some(&id)).unwrap().push(id);
                    changed.notify_all();
                }
            });
        }
        "rwlock" => {
            let (log, barrier, first) = (RwLock::new(Vec::new()), Barrier::new(2), OnceLock::new());
            in_threads(|id| {
                log.write().unwrap().push(first.get_or_init(|| id.to_string()).len());
                barrier.wait();
                println!("{}", log.read().unwrap().len());
            });
        }
        "arc" => {
            let shared = Arc::new((AtomicUsize::new(0), vec![1; 9]));
            let spawn = |shared: Arc<(AtomicUsize, Vec<usize>)>| {
                thread::spawn(move || shared.0.fetch_add(shared.1[3], Ordering::Relaxed))
            };
            for thread in [shared.clone(), shared].map(spawn) {
                thread.join().unwrap();
            }
        }
        "channel" => {
            let (sender, receiver) = mpsc::channel();
            let receiving = thread::spawn(move || receiver.iter().map(black_box::<String>).count());
            in_threads(move |_| (0..ROUNDS).for_each(|round| sender.send(round.to_string()).unwrap()));
            receiving.join().unwrap();
        }
        "bounded" | "rendezvous" => {
            let (sender, receiver) = mpsc::sync_channel(if name == "bounded" { 4 } else { 0 });
            let receiving = thread::spawn(move || receiver.iter().map(black_box::<String>).count());
            in_threads(move |_| (0..ROUNDS).for_each(|round| sender.send(round.to_string()).unwrap()));
            receiving.join().unwrap();
        }
        _ => panic!("no such program"),
    }
}

fn main() {
    match &std::env::args().collect::<Vec<_>>()[1..] {
        [name, twin] => twins(name, twin == "locked"),
        [name] => correct(name),
        _ => panic!("usage: twins NAME [racy|locked]"),
    }
}
