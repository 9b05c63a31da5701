//! Shared objects whose order of accesses `relive` records and replays.
//!
//! This crate implements Instant Replay (Thomas J. `LeBlanc` and John M. Mellor-Crummey, 1987). Every write makes a new
//! version of an object, and each thread records only which versions it has accessed. A replay makes each thread wait
//! for those versions, so the program computes the same data again.
//!
//! | to get | use |
//! |---|---|
//! | concurrent readers, exclusive writers | [`Shared`] |
//! | mutual exclusion | [`Exclusive`] |
//! | the first of several objects that is ready | [`poll_read`], [`poll_write`], [`Exclusive::lock_when`] |
//! | a blocking queue | [`Queue`] |
//! | random choices, clocks and other inputs | [`choose`], [`observe`] |
//!
//! ```
//! use relive_sync::Shared;
//!
//! let arrivals = Shared::new(Vec::new());
//! std::thread::scope(|scope| {
//!     for worker in 0..4 {
//!         let arrivals = &arrivals;
//!         scope.spawn(move || arrivals.write().push(worker));
//!     }
//! });
//! // The order differs from run to run. In a replay it is the recorded one.
//! println!("{:?}", *arrivals.read());
//! assert_eq!(arrivals.read().len(), 4);
//! ```
//!
//! ```text
//! relive record --level library -o trace -- ./program
//! relive replay trace
//! ```
//!
//! Without relive, the objects are std's locks plus one test of a static pointer per operation. Unlike std's locks
//! they are not poisoned: a panic releases the guard, and the next thread sees the data as the panic left it.
//!
//! A program replays if its threads share state only through these objects, and take every other input that varies
//! through [`observe`]. Async tasks that move between threads do not meet this condition; see `relive-rpc` for them.
//! At the other levels of relive the objects are ordered too, but failed polls are recorded.
//! The manual page is `docs/shared-objects.md` in relive's repository.

mod entry;
mod exclusive;
mod poll;
mod queue;
mod shared;
mod values;

pub use exclusive::{Exclusive, ExclusiveGuard};
pub use queue::Queue;
pub use relive_interface::Value;
pub use shared::{ReadGuard, Shared, WriteGuard, poll_read, poll_write};
pub use values::{choose, observe};
