//! Lets the [steering](super::steering) impose an order and results on a recording. Without one, each function does nothing.

use crate::gate::steering::steering;
use relive_order::Kind;

/// The required outcome of an attempt to acquire an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempt {
    /// Any outcome.
    Free,
    /// It fails with this error, without an effect.
    Fails(i32),
    /// It is the thread's turn. The thread must block, because the last holder may not have released the object yet.
    Blocks,
}

/// Waits until the calling thread may take its next event. Call it before a lock is taken for that event.
#[inline]
pub fn wait(pc: usize) {
    steering().await_turn(pc);
}

/// Declares that the calling thread's next event of the libc family is also taken in a trace without inputs.
#[inline]
pub fn announce() {
    steering().announce();
}

/// [`wait`] and [`announce`].
#[inline]
pub fn wait_and_announce(pc: usize) {
    wait(pc);
    announce();
}

/// Decides the calling thread's next attempt at an event of `kind`.
#[inline]
pub fn attempt(kind: Kind, pc: usize) -> Attempt {
    steering().attempt(kind, pc)
}

/// Carries out the decision of [`attempt`] by calling `free` or `blocking`, which return 0 or an error.
#[inline]
pub fn acquire(kind: Kind, pc: usize, free: impl FnOnce() -> i32, blocking: impl FnOnce() -> i32) -> i32 {
    match attempt(kind, pc) {
        Attempt::Free => free(),
        Attempt::Fails(error) => error,
        Attempt::Blocks => blocking(),
    }
}

/// The result that the calling thread's next event must have, if any is imposed.
#[inline]
pub fn result() -> Option<i32> {
    steering().result()
}
