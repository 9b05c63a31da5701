//! The interface of everything that watches the program. What decides for it is in [`super::steering`].
//!
//! The observers are crates above this one. A front names those that it links in the constant `RELIVE_OBSERVERS`, or
//! `&()` for none. Link-time optimisation turns each call through that constant into a direct one. That matters, because
//! under translation an indirect call costs a table look-up.

mod pair;

use crate::gate::operation::{Action, Described};
use crate::state::object_clock::ObjectClock;
use crate::state::thread::Thread;
use core::sync::atomic::{AtomicU8, Ordering};
use relive_order::Kind;

// SAFETY: each front defines the symbol with this type, and never changes it.
unsafe extern "Rust" {
    safe static RELIVE_OBSERVERS: &'static dyn Observer;
}

/// The observers of the front.
#[inline(always)]
pub(crate) fn observers() -> &'static dyn Observer {
    if cfg!(test) { &() } else { RELIVE_OBSERVERS }
}

/// What an observer must ask for, because the gate would otherwise spend time on it in every run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interest {
    /// Events with their object clocks, and the actions on memory and on foreign mutexes.
    Accesses = 1,
    /// [`Action::OrderedAccess`].
    OrderedAccesses = 2,
    /// Operations with their details, and system calls.
    Operations = 4,
    /// [`Action::Prints`].
    Output = 8,
    /// Only the actions that need no other interest.
    Actions = 16,
}

static INTERESTS: AtomicU8 = AtomicU8::new(0);

impl Interest {
    /// Asks for it in this process and its fork children.
    pub fn declare(self) {
        INTERESTS.fetch_or(self as u8, Ordering::Release);
    }

    /// Reverts [`Self::declare`].
    pub fn withdraw(self) {
        INTERESTS.fetch_and(!(self as u8), Ordering::Release);
    }

    /// Whether an observer has asked for it.
    #[inline(always)]
    pub fn is_declared(self) -> bool {
        INTERESTS.load(Ordering::Relaxed) & self as u8 != 0
    }

    #[inline(always)]
    pub(super) fn is_any_declared() -> bool {
        INTERESTS.load(Ordering::Relaxed) != 0
    }
}

/// Each hook does nothing by default. One that does something must first test whether its observer is at work.
pub trait Observer: Sync {
    /// A replay is about to wait for the turn of an operation. Needs [`Interest::Operations`].
    #[inline(always)]
    fn requested(&self, _operation: &Described) {}

    /// An operation takes effect. Needs [`Interest::Operations`].
    #[inline(always)]
    fn completed(&self, _operation: &Described) {}

    /// The calling thread does something besides its events. Needs any interest.
    #[inline(always)]
    fn action(&self, _action: &Action<'_>) {}

    /// The replay of a process begins, also in a fork child. `thread` is the calling one.
    #[inline(always)]
    fn process_starts(&self, _thread: &Thread) {}

    /// A replay completes an event, and still has its turn. Needs [`Interest::Accesses`].
    #[inline(always)]
    fn replayed(&self, _kind: Kind, _objects: &[&ObjectClock], _exact: bool) {}

    /// The same on the fast path of a mutex that has a clock of its own.
    #[inline(always)]
    fn replayed_mutex(&self, _kind: Kind, _mutex: &ObjectClock) {}

    /// Whether an event of this kind learns of other threads' accesses through the trace, and not from memory.
    #[inline(always)]
    fn acquires(&self, _kind: Kind) -> bool {
        false
    }

    /// Wraps a system call of the program, which `call` makes. Needs [`Interest::Operations`].
    ///
    /// # Safety
    /// The arguments must be valid for the system call.
    #[inline(always)]
    unsafe fn syscall(&self, _number: usize, _arguments: &[usize; 6], call: &mut dyn FnMut() -> isize) -> isize {
        call()
    }

    /// A replay has answered a system call from the trace. Needs [`Interest::Accesses`].
    ///
    /// # Safety
    /// The arguments must be valid for the system call.
    #[inline(always)]
    unsafe fn emulated(&self, _number: usize, _arguments: &[usize; 6], _result: isize) {}

    /// The calling thread may wait for the sake of the replay alone. True asks for [`Action::Resumes`] afterwards.
    #[inline(always)]
    fn stop_clock(&self) -> bool {
        false
    }
}

impl Observer for () {}
