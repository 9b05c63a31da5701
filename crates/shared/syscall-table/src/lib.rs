//! The exhaustive table of x86-64 Linux system calls: how recording and replay treat each call, which memory the
//! kernel writes for it, and how it blocks and orders threads. One [`Call`] says all of that.
//!
//! The runtime, the documentation and the tests all use this one table. The crate runs inside the recorded process, so
//! it does not allocate, has no dependencies, and does not panic on any argument that a program may pass. The data is
//! in `table` and `requests`, `written` computes the output ranges, and `document` generates the documentation page.
#![no_std]
#![forbid(unsafe_code)]

#[cfg(test)]
extern crate std;

mod document;
mod encoded;
mod output;
mod refusals;
mod requests;
mod row;
mod table;
pub mod written;

pub use document::{Document, Errno};
pub use encoded::Encoded;
pub use output::{Bytes, Output, When};
pub use refusals::{Denied, Sequel, has_substitutes};
pub use requests::{Request, resolve};
pub use row::{Blocking, Call, DescriptorUse, Order, SignalMask, Timeout};
pub use table::{FIRST_NUMBERS, LATER_NUMBERS, NUMBERS_END, find, number_of, row};
pub use written::{Before, Memory, before, is_single, single, written};

/// How recording and replay treat a system call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Treatment {
    /// Replay takes the result and these outputs from the trace, without calling the kernel.
    Emulate(&'static [Output]),
    /// Replay executes the call too.
    Execute(Effect),
    /// Never executed: fails with this (positive) errno in recording and in replay, so that programs fall back.
    Refuse(u16),
    /// Installs a seccomp filter. The runtime keeps and evaluates that, because the kernel would apply it to the
    /// runtime's calls too.
    Filter,
    /// The treatment depends on an argument; [`resolve`] looks it up.
    ByRequest(Request),
    /// The number is not in the table.
    Unknown,
}

/// A [`Treatment`] after the request has been looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolved {
    /// Replay takes the result and these outputs from the trace, without calling the kernel.
    Emulate(&'static [Output]),
    /// Replay executes the call too.
    Execute(Effect),
    /// Never executed: fails with this (positive) errno in recording and in replay.
    Refuse(u16),
    /// Installs a seccomp filter. The runtime keeps and evaluates that, because the kernel would apply it to the
    /// runtime's calls too.
    Filter,
}

/// The process state that a call changes, which is why replay must execute it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Effect {
    /// The address space, the contents of its pages, or a limit on its growth.
    Memory,
    /// A register or an address that the kernel keeps for the calling thread.
    ThreadState,
    /// Creates a thread or a process, depending on the flags.
    Processes,
    /// Replaces the program.
    Exec,
    /// Ends the thread or the process.
    Exit,
    /// Reaps a child that has ended.
    Wait,
    /// Signal dispositions and masks, timers that send signals, and sending or waiting for signals.
    Signals,
    /// Waits on a futex word, or wakes its waiters.
    Futex,
    /// Yields the CPU, or issues a memory barrier across CPUs.
    Schedule,
}

impl Effect {
    /// Every effect, in the order of the documentation.
    pub const ALL: [Effect; 9] = [
        Effect::Memory,
        Effect::ThreadState,
        Effect::Processes,
        Effect::Exec,
        Effect::Exit,
        Effect::Wait,
        Effect::Signals,
        Effect::Futex,
        Effect::Schedule,
    ];

    /// The stable lower-case name.
    pub const fn name(self) -> &'static str {
        match self {
            Effect::Memory => "memory",
            Effect::ThreadState => "thread-state",
            Effect::Processes => "processes",
            Effect::Exec => "exec",
            Effect::Exit => "exit",
            Effect::Wait => "wait",
            Effect::Signals => "signals",
            Effect::Futex => "futex",
            Effect::Schedule => "schedule",
        }
    }
}

/// A call or request without a row: the table does not know which memory it writes if it succeeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unknown {
    /// The name of the call; empty if the system call number has no row.
    pub call: &'static str,
    /// The unknown request, or the system call number that has no row.
    pub request: u64,
}
