//! Uses every kind of object of `relive-sync`, and prints what depends on their order and on chance.

use relive_sync::{Exclusive, Queue, Shared, choose, observe, poll_read};
use std::time::{SystemTime, UNIX_EPOCH};

const TASKS: usize = 40;

static LOG: Exclusive<String> = Exclusive::new(String::new());

fn work(name: char, tasks: &Queue<usize>, done: &Shared<usize>) {
    while let Some(task) = tasks.pop() {
        let seen = *done.read();
        *LOG.lock() += &format!("{name}{task}:{seen}:{} ", choose(10));
        *done.write() += 1;
    }
}

fn main() {
    let (tasks, done) = (Box::new(Queue::new()), Shared::new(0));
    std::thread::scope(|scope| {
        let (tasks, done) = (&*tasks, &done);
        let workers = ['a', 'b', 'c'].map(|name| scope.spawn(move || work(name, tasks, done)));
        (0..TASKS).for_each(|task| tasks.push(task));
        let half = *poll_read(&[done], |_, &done: &usize| done >= TASKS / 2).1;
        println!("{half}");
        tasks.close();
        // The end of a scope waits on an atomic counter, which the `sync` level does not order; `join` is ordered.
        workers.into_iter().for_each(|worker| worker.join().unwrap());
    });
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let text = observe(|| format!("{:?}", now()).repeat(1 + now().subsec_micros() as usize % 5));
    println!("{}\n{:?} {text} {:?}", *LOG.lock(), observe(now), observe(String::new));
}
