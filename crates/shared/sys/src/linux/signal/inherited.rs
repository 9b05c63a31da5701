//! The state of signals that survives `execve`: whether they are blocked, pending or ignored.
//!
//! The stage-0 loader and the runtime need some signals for themselves. They save that state first, so that the program
//! still sees it.

use super::{bit, numbers, take_pending, unblock};
use crate::linux::constants::{SIG_DFL, SIG_IGN, SIGILL, SIGSYS, SIGTRAP};
use crate::linux::syscall::number::RT_SIGACTION;
use crate::linux::syscall::syscall6;

/// The signals that are needed from the start.
const NEEDED: u64 = bit(SIGILL) | bit(SIGTRAP) | bit(SIGSYS);

type Action = [usize; 4];

/// What an image inherited for `SIGILL`, `SIGTRAP` and `SIGSYS`, as masks.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C)]
pub struct Inherited {
    /// The blocked signals.
    pub blocked: u64,
    /// The pending signals.
    pub pending: u64,
    /// The ignored signals.
    pub ignored: u64,
}

impl Inherited {
    /// Reads the state, dequeues the pending signals and unblocks all three. Call it before installing their handlers.
    pub fn take() -> Self {
        let blocked = super::mask() & NEEDED;
        let pending = numbers(blocked).filter(|&number| take_pending(number).is_some()).map(bit).sum();
        let ignored = numbers(NEEDED).filter(|&number| exchange(number, None)[0] == SIG_IGN).map(bit).sum();
        if blocked != 0 {
            unblock(blocked);
        }
        Self { blocked, pending, ignored }
    }
}

/// The signals that a new image finds ignored and blocked, as masks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Signals {
    /// The ignored signals.
    pub ignored: u64,
    /// The blocked signals.
    pub blocked: u64,
}

impl Signals {
    /// The state of the calling thread.
    pub fn current() -> Self {
        let ignored = numbers(u64::MAX).filter(|&number| exchange(number, None)[0] == SIG_IGN).map(bit).sum();
        Self { ignored, blocked: super::mask() }
    }

    /// Gives the calling thread this state. The process must have no handlers, as after `execve`.
    pub fn install(self) {
        let current = Self::current();
        for number in numbers(current.ignored ^ self.ignored) {
            let handler = if self.ignored & bit(number) == 0 { SIG_DFL } else { SIG_IGN };
            exchange(number, Some(&[handler, 0, 0, 0]));
        }
        numbers(self.blocked & !current.blocked).for_each(super::block);
        unblock(current.blocked & !self.blocked);
    }
}

/// The actions that [`ignore`] replaced.
#[derive(Debug)]
pub struct Replaced([Option<(u32, Action)>; 4]);

/// Sets the action of the signals in `mask`, four at most, to `SIG_IGN`.
pub fn ignore(mask: u64) -> Replaced {
    let mut ignored = numbers(mask).map(|number| (number, exchange(number, Some(&[SIG_IGN, 0, 0, 0]))));
    Replaced(core::array::from_fn(|_| ignored.next()))
}

impl Replaced {
    /// Installs the previous actions again.
    pub fn restore(self) {
        for (number, action) in self.0.into_iter().flatten() {
            exchange(number, Some(&action));
        }
    }
}

fn exchange(number: u32, new: Option<&Action>) -> Action {
    let (new, mut old) = (new.map_or(0, |new| new.as_ptr().addr()), Action::default());
    // SAFETY: the kernel reads one action and writes another, of four words each.
    unsafe { syscall6(RT_SIGACTION, number as usize, new, old.as_mut_ptr().addr(), 8, 0, 0) };
    old
}
