//! The environment: recording and replaying the inputs that a program takes from the kernel.
//!
//! Every system call of the program arrives here, from a patched call site or as a `SIGSYS` of Syscall User Dispatch.
//! The exhaustive table of `relive-syscall-table` assigns the call one of four treatments.
//!
//! *Emulated*: the kernel runs the call only during recording. The result and the memory that the kernel wrote are
//! stored in the calling thread's stream, between two events, and replay copies them from there. The call is not an
//! event: it never blocks in replay, and its results do not depend on other threads. This is data-driven replay within
//! an order-driven one, as in section 3.2 of Fagot & Chassin de Kergommeaux 1995.
//!
//! *Executed*: calls on memory, threads, processes and signals also run in replay. Where the kernel makes a choice (an
//! address, a process id), replay imposes or translates the recorded choice. Calls that change the address space are
//! events on one clock, with a lock held across the call, because an address may be free for one thread only after
//! another thread has unmapped it.
//!
//! *Refused*: the call fails with an errno that makes programs fall back to other calls.
//!
//! *Unknown*: a request whose outputs the table does not describe is recorded if it fails, or if its number encodes the
//! size of its argument. Otherwise the recording stops with a message.

pub mod code;
pub mod dispatch;
pub mod files;
pub mod memory;
pub mod observed;
pub mod ordering;
pub mod output;
pub mod process;
pub mod seccomp;
pub mod signals;
