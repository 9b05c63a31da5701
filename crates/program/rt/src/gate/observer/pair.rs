//! Two observers as one. They are called in their order.

use super::Observer;
use crate::gate::operation::{Action, Described};
use crate::state::object_clock::ObjectClock;
use crate::state::thread::Thread;
use relive_order::Kind;

impl<A: Observer, B: Observer> Observer for (A, B) {
    #[inline(always)]
    fn requested(&self, operation: &Described) {
        self.0.requested(operation);
        self.1.requested(operation);
    }

    #[inline(always)]
    fn completed(&self, operation: &Described) {
        self.0.completed(operation);
        self.1.completed(operation);
    }

    #[inline(always)]
    fn action(&self, action: &Action<'_>) {
        self.0.action(action);
        self.1.action(action);
    }

    #[inline(always)]
    fn process_starts(&self, thread: &Thread) {
        self.0.process_starts(thread);
        self.1.process_starts(thread);
    }

    #[inline(always)]
    fn replayed(&self, kind: Kind, objects: &[&ObjectClock], exact: bool) {
        self.0.replayed(kind, objects, exact);
        self.1.replayed(kind, objects, exact);
    }

    #[inline(always)]
    fn replayed_mutex(&self, kind: Kind, mutex: &ObjectClock) {
        self.0.replayed_mutex(kind, mutex);
        self.1.replayed_mutex(kind, mutex);
    }

    #[inline(always)]
    fn acquires(&self, kind: Kind) -> bool {
        self.0.acquires(kind) | self.1.acquires(kind)
    }

    #[inline(always)]
    unsafe fn syscall(&self, number: usize, arguments: &[usize; 6], call: &mut dyn FnMut() -> isize) -> isize {
        // SAFETY: guaranteed by the caller.
        unsafe { self.0.syscall(number, arguments, &mut || self.1.syscall(number, arguments, call)) }
    }

    #[inline(always)]
    unsafe fn emulated(&self, number: usize, arguments: &[usize; 6], result: isize) {
        // SAFETY: guaranteed by the caller.
        unsafe {
            self.0.emulated(number, arguments, result);
            self.1.emulated(number, arguments, result);
        }
    }

    #[inline(always)]
    fn stop_clock(&self) -> bool {
        self.0.stop_clock() | self.1.stop_clock()
    }
}
