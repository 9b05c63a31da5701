//! [`Queue`]: a blocking queue on the polling entry.

use crate::Exclusive;
use relive_interface::runtime;
use std::collections::VecDeque;
use std::sync::{Condvar, PoisonError};

/// An unbounded first-in, first-out queue for any number of producers and consumers.
///
/// Each operation is one recorded access, however long [`Queue::pop`] waits.
///
/// ```
/// let tasks = relive_sync::Queue::new();
/// std::thread::scope(|scope| {
///     let worker = scope.spawn(|| std::iter::from_fn(|| tasks.pop()).sum::<u32>());
///     tasks.push_all(1..=4);
///     tasks.close();
///     assert_eq!(worker.join().unwrap(), 10);
/// });
/// ```
#[derive(Debug)]
pub struct Queue<T> {
    contents: Exclusive<Contents<T>>,
    /// Without relive, consumers sleep here instead of polling.
    changed: Condvar,
}

#[derive(Debug)]
struct Contents<T> {
    items: VecDeque<T>,
    is_closed: bool,
    sleepers: usize,
}

impl<T> Contents<T> {
    fn is_ready(&self) -> bool {
        self.is_closed || !self.items.is_empty()
    }
}

impl<T> Queue<T> {
    /// Makes an empty queue.
    pub const fn new() -> Self {
        let contents = Contents { items: VecDeque::new(), is_closed: false, sleepers: 0 };
        Self { contents: Exclusive::new(contents), changed: Condvar::new() }
    }

    /// Adds an item at the end.
    pub fn push(&self, item: T) {
        self.push_all([item]);
    }

    /// Adds several items in one access.
    pub fn push_all(&self, items: impl IntoIterator<Item = T>) {
        self.change(|contents| contents.items.extend(items));
    }

    /// Makes [`Queue::pop`] return `None` from now on whenever the queue is empty.
    pub fn close(&self) {
        self.change(|contents| contents.is_closed = true);
    }

    /// Waits for an item and takes it. Returns `None` if the queue is closed and empty.
    pub fn pop(&self) -> Option<T> {
        if runtime().is_some() {
            return self.contents.lock_when(Contents::is_ready).items.pop_front();
        }
        let mut contents = self.contents.lock_data();
        while !contents.is_ready() {
            contents.sleepers += 1;
            contents = self.changed.wait(contents).unwrap_or_else(PoisonError::into_inner);
            contents.sleepers -= 1;
        }
        contents.items.pop_front()
    }

    /// Takes the first item if there is one. A call that finds none is recorded too.
    pub fn try_pop(&self) -> Option<T> {
        self.contents.lock().items.pop_front()
    }

    fn change(&self, change: impl FnOnce(&mut Contents<T>)) {
        let mut contents = self.contents.lock();
        // The sleepers wake when the guard is dropped, even if `change` panics after it has added items.
        if contents.sleepers > 0 {
            self.changed.notify_all();
        }
        change(&mut contents);
    }
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self::new()
    }
}
