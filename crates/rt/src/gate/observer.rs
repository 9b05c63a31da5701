//! The interface of everything that watches a replay or guides a recording. `observers.rs` lists the implementations.
//!
//! The hooks are dispatched statically, because under translation an indirect call costs a table look-up.

use super::imposed::Attempt;
use super::operation::{Action, Details, Operation};
use crate::state::thread::Thread;
use relive_order::Kind;

/// Each hook does nothing by default. One that does something must first test whether its observer is at work.
pub(crate) trait Observer {
    /// A replay is about to wait for the turn of an operation.
    #[inline(always)]
    fn requested(_operation: &Operation<impl Fn() -> Details>) {}

    /// An operation takes effect.
    #[inline(always)]
    fn completed(_operation: &Operation<impl Fn() -> Details>) {}

    /// The calling thread does something besides its events.
    #[inline(always)]
    fn action(_action: &Action<'_>) {}

    /// Whether it wants the actions on memory and on foreign mutexes.
    #[inline(always)]
    fn wants_accesses() -> bool {
        false
    }

    /// A recording has taken an event in a thread whose slow-path flags ask for this call.
    #[inline(always)]
    fn recorded(_kind: Kind) {}

    /// Chooses the index of a new thread in a recording.
    #[inline(always)]
    fn index_of_child(_parent: u32, _child_number: u32) -> Option<u32> {
        None
    }

    /// A recording is about to take the event that creates `thread`.
    #[inline(always)]
    fn prepare_thread(_thread: &Thread) {}

    /// The calling thread starts to run.
    #[inline(always)]
    fn thread_starts() {}

    /// Holds the calling thread back until it may take its next event.
    #[inline(always)]
    fn await_turn(_pc: usize) {}

    /// See [`super::imposed::announce`].
    #[inline(always)]
    fn announce() {}

    /// Decides an attempt to acquire an object.
    #[inline(always)]
    fn attempt(_kind: Kind, _pc: usize) -> Option<Attempt> {
        None
    }

    /// Decides the result of the calling thread's next event.
    #[inline(always)]
    fn result() -> Option<i32> {
        None
    }

    /// Whether the calling thread must leave an initialiser to another. `guard` is the key of a C++ guard.
    #[inline(always)]
    fn loses_initialiser(_guard: Option<u64>) -> bool {
        false
    }
}

/// Both observers, in this order. The first decision counts.
impl<A: Observer, B: Observer> Observer for (A, B) {
    #[inline(always)]
    fn requested(operation: &Operation<impl Fn() -> Details>) {
        A::requested(operation);
        B::requested(operation);
    }

    #[inline(always)]
    fn completed(operation: &Operation<impl Fn() -> Details>) {
        A::completed(operation);
        B::completed(operation);
    }

    #[inline(always)]
    fn action(action: &Action<'_>) {
        A::action(action);
        B::action(action);
    }

    #[inline(always)]
    fn wants_accesses() -> bool {
        A::wants_accesses() || B::wants_accesses()
    }

    #[inline(always)]
    fn recorded(kind: Kind) {
        A::recorded(kind);
        B::recorded(kind);
    }

    #[inline(always)]
    fn index_of_child(parent: u32, child_number: u32) -> Option<u32> {
        A::index_of_child(parent, child_number).or_else(|| B::index_of_child(parent, child_number))
    }

    #[inline(always)]
    fn prepare_thread(thread: &Thread) {
        A::prepare_thread(thread);
        B::prepare_thread(thread);
    }

    #[inline(always)]
    fn thread_starts() {
        A::thread_starts();
        B::thread_starts();
    }

    #[inline(always)]
    fn await_turn(pc: usize) {
        A::await_turn(pc);
        B::await_turn(pc);
    }

    #[inline(always)]
    fn announce() {
        A::announce();
        B::announce();
    }

    #[inline(always)]
    fn attempt(kind: Kind, pc: usize) -> Option<Attempt> {
        A::attempt(kind, pc).or_else(|| B::attempt(kind, pc))
    }

    #[inline(always)]
    fn result() -> Option<i32> {
        A::result().or_else(B::result)
    }

    #[inline(always)]
    fn loses_initialiser(guard: Option<u64>) -> bool {
        A::loses_initialiser(guard) || B::loses_initialiser(guard)
    }
}
