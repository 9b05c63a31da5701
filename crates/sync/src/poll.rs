//! The paper's polling entry: test objects until one is ready, and record only that last test.

use crate::entry::Entry;
use relive_interface::{Access, Interface, NOT_READY, Object, runtime};
use std::ops::Deref;
use std::time::Duration;

/// The result of a poll: the object's index, its std guard, and its entry.
type Polled<'a, G, const WRITES: bool> = (usize, G, Option<Entry<'a, WRITES>>);

/// Tests `count` objects in turn until `is_ready` accepts one. `object` and `lock` give the two parts of each.
pub(crate) fn poll<'a, G: Deref, const WRITES: bool>(
    count: usize,
    object: impl Fn(usize) -> &'a Object,
    lock: impl Fn(usize) -> G,
    mut is_ready: impl FnMut(usize, &G::Target) -> bool,
) -> Polled<'a, G, WRITES> {
    assert!(count > 0, "there is no object to poll");
    // SAFETY: the call has no preconditions.
    let first = runtime().map_or(0, |runtime| unsafe { (runtime.poll_begin)(count) });
    let mut rounds = 0;
    loop {
        for index in first..count {
            let test = runtime().map(|runtime| Test::begin(runtime, object(index), Entry::<WRITES>::ACCESS, index));
            let data = lock(index);
            if is_ready(index, &data) {
                return (index, data, test.map(|test| Entry::polled(test.end(index))));
            }
            drop(data);
            if let Some(test) = test {
                test.end(NOT_READY);
            }
        }
        pause(rounds);
        rounds = rounds.saturating_add(1);
    }
}

/// Yields at first, and then sleeps for longer and longer, up to a millisecond.
fn pause(rounds: u32) {
    const YIELDS: u32 = 64;
    match rounds.checked_sub(YIELDS) {
        None => std::thread::yield_now(),
        // The pause grows to 1 ms. It affects only speed, because the caller tests again.
        Some(sleeps) => std::thread::sleep(Duration::from_micros(10 * u64::from(sleeps.min(100)))),
    }
}

/// One test of one object under relive.
struct Test<'a> {
    runtime: &'static Interface,
    object: &'a Object,
    access: Access,
    index: usize,
}

impl<'a> Test<'a> {
    fn begin(runtime: &'static Interface, object: &'a Object, access: Access, index: usize) -> Self {
        // SAFETY: either `end` or `drop` ends the test.
        unsafe { (runtime.poll_enter)(object, access) };
        Self { runtime, object, access, index }
    }

    fn end(self, index: usize) -> &'a Object {
        let test = std::mem::ManuallyDrop::new(self);
        // SAFETY: `begin` has entered the object.
        unsafe { (test.runtime.poll_end)(test.object, test.access, index) };
        test.object
    }
}

impl Drop for Test<'_> {
    /// The predicate has panicked. The test is recorded as an access, so that a replay shows it the same version.
    fn drop(&mut self) {
        // SAFETY: `begin` has entered the object.
        unsafe {
            (self.runtime.poll_end)(self.object, self.access, self.index);
            (self.runtime.exit)(self.object, self.access);
        }
    }
}
