//! What the interceptor of a libc function needs to know about the system call that the function wraps.
//!
//! The preloaded library evaluates this from the call's row while it is compiled, so an interceptor looks nothing up.

use crate::environment::ordering::io::IoSync;
use relive_syscall_table::{Blocking, DescriptorUse, NUMBERS_END, Order};

/// The system call behind a cancellation point.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "columns of a table")]
pub struct Wrapped {
    number: usize,
    /// The call waits only for a signal.
    pub waits: bool,
    /// The call reaps a child process.
    pub reaps: bool,
    /// The call closes the descriptor in its first argument.
    pub closes: bool,
    /// What the call releases to other threads or acquires from them.
    pub io_sync: IoSync,
    /// The call releases only through the descriptor in its first argument.
    pub has_descriptor: bool,
    /// For calls that open a file: the index of the flags argument, which determines the I/O synchronisation instead.
    pub opens: Option<usize>,
    /// The index of the argument that holds the signal mask for the duration of the call.
    pub mask: Option<usize>,
}

impl Wrapped {
    /// Describes the system call `name`. For `fcntl` and `ioctl`, describes the requests that order threads.
    ///
    /// # Panics
    /// If no row has this name, or the row is not that of a cancellation point.
    pub const fn named(name: &str) -> Self {
        let number = relive_syscall_table::number_of(name).expect("no system call has this name");
        let row = relive_syscall_table::row(number);
        assert!(row.is_cancellation_point, "the row of this system call lacks `cancellation_point`");
        Self {
            number,
            waits: matches!(row.blocking, Some(Blocking::ForSignal)),
            reaps: matches!(row.order, Some(Order::Reaps)),
            closes: matches!(row.descriptors, Some(DescriptorUse::Closes)),
            io_sync: IoSync::of_order(row.order),
            has_descriptor: IoSync::has_descriptor(row.order),
            opens: if let Some(Order::ByOpenFlags(flags)) = row.order { Some(flags as usize) } else { None },
            mask: if let Some(mask) = row.mask { Some(mask.argument()) } else { None },
        }
    }

    /// The name of the first cancellation point of the table that is not among `intercepted`.
    pub const fn first_missing(mut intercepted: &[Self]) -> Option<&'static str> {
        let mut is_intercepted = [false; NUMBERS_END];
        while let [first, rest @ ..] = intercepted {
            is_intercepted[first.number] = true;
            intercepted = rest;
        }
        let mut number = 0;
        while number < NUMBERS_END {
            let row = relive_syscall_table::row(number);
            if row.is_cancellation_point && !is_intercepted[number] {
                return Some(row.name);
            }
            number += 1;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::Wrapped;

    #[test]
    fn a_cancellation_point_without_an_interceptor_is_named() {
        assert_eq!(Wrapped::first_missing(&[Wrapped::named("read"), Wrapped::named("open")]), Some("write"));
    }

    #[test]
    #[should_panic(expected = "lacks `cancellation_point`")]
    fn other_calls_are_rejected() {
        Wrapped::named("getpid");
    }
}
