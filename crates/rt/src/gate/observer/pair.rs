//! Two observers as one. They are called in their order, and the first decision counts.

use super::Observer;
use crate::gate::imposed::Attempt;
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
    unsafe fn forked(&self, thread: &Thread) {
        // SAFETY: guaranteed by the caller.
        unsafe {
            self.0.forked(thread);
            self.1.forked(thread);
        }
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

    #[inline(always)]
    fn recorded(&self, kind: Kind) {
        self.0.recorded(kind);
        self.1.recorded(kind);
    }

    #[inline(always)]
    fn index_of_child(&self, parent: u32, child_number: u32) -> Option<u32> {
        self.0.index_of_child(parent, child_number).or_else(|| self.1.index_of_child(parent, child_number))
    }

    #[inline(always)]
    fn prepare_thread(&self, thread: &Thread) {
        self.0.prepare_thread(thread);
        self.1.prepare_thread(thread);
    }

    #[inline(always)]
    fn thread_starts(&self) {
        self.0.thread_starts();
        self.1.thread_starts();
    }

    #[inline(always)]
    fn await_turn(&self, pc: usize) {
        self.0.await_turn(pc);
        self.1.await_turn(pc);
    }

    #[inline(always)]
    fn announce(&self) {
        self.0.announce();
        self.1.announce();
    }

    #[inline(always)]
    fn attempt(&self, kind: Kind, pc: usize) -> Option<Attempt> {
        self.0.attempt(kind, pc).or_else(|| self.1.attempt(kind, pc))
    }

    #[inline(always)]
    fn result(&self) -> Option<i32> {
        self.0.result().or_else(|| self.1.result())
    }

    #[inline(always)]
    fn take_value(&self) -> Option<i64> {
        self.0.take_value().or_else(|| self.1.take_value())
    }

    #[inline(always)]
    fn counter(&self, real: u64, pc: &dyn Fn() -> Option<usize>) -> Option<u64> {
        self.0.counter(real, pc).or_else(|| self.1.counter(real, pc))
    }

    #[inline(always)]
    fn loses_initialiser(&self, guard: Option<u64>) -> bool {
        self.0.loses_initialiser(guard) | self.1.loses_initialiser(guard)
    }
}
