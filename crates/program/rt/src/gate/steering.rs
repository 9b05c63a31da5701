//! The interface through which a layer above the runtime steers a recording. `crates/program/rt-mpi` does so for an MPI rank.
//!
//! An [observer](super::observer) only watches. This trait decides: the order and the results of events, which code is
//! [opaque](crate::state::opaque), and what some of the program's calls return. The core and the interceptors know no
//! more of MPI than this. A front names its implementation in the constant `RELIVE_STEERING`, or `&()` for none.
//! Link-time optimisation turns each call through that constant into a direct one.

use crate::gate::imposed::Attempt;
use crate::state::thread::Thread;
use alloc::vec::Vec;
use relive_order::Kind;
use relive_sys::image::loaded::{Module, Segment};

// SAFETY: each front defines the symbol with this type, and never changes it.
unsafe extern "Rust" {
    safe static RELIVE_STEERING: &'static dyn Steering;
}

/// What steers the recordings of this front.
#[inline(always)]
pub fn steering() -> &'static dyn Steering {
    if cfg!(test) { &() } else { RELIVE_STEERING }
}

/// What the front does around the calls that start and end the opaque library. The library changes state of libc there,
/// and a replay without the library must reach the same state.
#[derive(Debug)]
pub struct Hooks {
    /// Runs the call that it is given, in a recording and in a replay.
    pub keeping_libc_state: fn(&mut dyn FnMut()),
}

/// The defaults steer nothing. Every process calls these functions, so each must first test whether it is at work.
pub trait Steering: Sync {
    // Processes and threads.

    /// The front starts, before any other constructor has run.
    fn start(&self, _hooks: &'static Hooks) {}

    /// The constructors of the program's shared libraries have run.
    fn program_starts(&self) {}

    /// A fork child has its identity, in any mode.
    ///
    /// # Safety
    /// `thread` must be the calling thread, and the only one.
    unsafe fn forked(&self, _thread: &Thread) {}

    /// The program is about to create a thread, by a call that returns to `pc`.
    fn before_thread(&self, _pc: usize) {}

    /// Chooses the index of a new thread in a recording.
    fn index_of_child(&self, _parent: u32, _child_number: u32) -> Option<u32> {
        None
    }

    /// A recording is about to take the event that creates `thread`.
    fn prepare_thread(&self, _thread: &Thread) {}

    /// The calling thread starts to run in a recording.
    fn thread_starts(&self) {}

    // The order and the results of events.

    /// Holds the calling thread back until it may take its next event.
    fn await_turn(&self, _pc: usize) {}

    /// See [`crate::gate::imposed::announce`].
    fn announce(&self) {}

    /// Decides an attempt to acquire an object.
    fn attempt(&self, _kind: Kind, _pc: usize) -> Attempt {
        Attempt::Free
    }

    /// Decides the result of the calling thread's next event.
    fn result(&self) -> Option<i32> {
        None
    }

    /// A recording has taken an event in a thread whose slow-path flags ask for this call.
    fn recorded(&self, _kind: Kind) {}

    /// Whether the calling thread must leave an initialiser to another. `guard` is the key of a C++ guard; without one,
    /// the call is the last of `pthread_once`.
    fn loses_initialiser(&self, _guard: Option<u64>) -> bool {
        false
    }

    // The program's inputs and outputs.

    /// Decides the next word of an input that the calling thread records.
    fn take_value(&self) -> Option<i64> {
        None
    }

    /// Decides the result of an instruction such as `rdtsc` in a recording.
    fn counter(&self, real: u64, _pc: &dyn Fn() -> Option<usize>) -> u64 {
        real
    }

    /// The program has opened the file at `path` as `fd`.
    ///
    /// # Safety
    /// `path` must be a string if `fd` is not negative.
    unsafe fn opened(&self, _path: usize, _fd: i32) {}

    /// The program is about to use the file at `path` in the folder `fd`, as `openat` does with these `flags`.
    fn uses_file(&self, _fd: i32, _path: usize, _flags: u32) {}

    /// The program closes `fd`.
    fn closed(&self, _fd: i32) {}

    /// Whether [`Self::has_read`] does anything now, for some descriptor.
    fn decides_reads(&self) -> bool {
        false
    }

    /// The program has read `length` bytes from `fd` to `address`. They may be replaced.
    ///
    /// # Safety
    /// The call must have written these bytes.
    unsafe fn has_read(&self, _fd: i32, _address: usize, _length: usize, _pc: usize) {}

    /// The process that the program means by `pid` when it sends a signal; `None` if the signal must not be sent.
    fn signal_target(&self, pid: i32) -> Option<i32> {
        Some(pid)
    }

    // The dynamic linker.

    /// All loaded modules; none if nothing steers this process.
    fn loaded_modules(&self) -> Vec<Module> {
        Vec::new()
    }

    /// Whether `dl_iterate_phdr` must ask [`Self::shown_segments`].
    fn hides_modules(&self) -> bool {
        false
    }

    /// The program headers that the program sees in place of those at `address`, if any. None hide their module.
    fn shown_segments(&self, _address: usize) -> Option<&'static [Segment]> {
        None
    }

    /// The calling thread enters `dlopen` or `dlclose`.
    fn loading_begins(&self) {}

    /// The calling thread leaves that function.
    fn loading_ends(&self) {}

    /// Whether the calling thread is steered, and is between those two calls.
    fn is_loading(&self) -> bool {
        false
    }

    /// Whether the calling thread is steered, and runs constructors of shared libraries.
    fn runs_constructors(&self) -> bool {
        false
    }

    // The opaque library.

    /// Whether `address` lies in the library, or in a module that belongs to it.
    fn is_library(&self, _address: usize) -> bool {
        false
    }

    /// Whether the trace that is written or replayed is self-contained, so that its replay does not run the library.
    fn is_self_contained(&self) -> bool {
        false
    }

    /// Whether this is such a replay.
    fn is_library_absent(&self) -> bool {
        false
    }

    /// Stores `bytes` in a self-contained recording; replaces them by the stored ones in its replay.
    fn exchange(&self, _bytes: &mut Vec<u8>) {}

    /// The library writes `bytes` to a descriptor.
    fn library_writes(&self, _bytes: &[u8]) {}

    /// Takes an exit handler that the library registers while a self-contained trace is recorded.
    ///
    /// # Safety
    /// `function` must be an exit handler that takes `argument`.
    unsafe fn keep_exit_handler(&self, _function: usize, _argument: usize) {}

    /// Runs those handlers. The program's own have run.
    fn run_exit_handlers(&self) {}
}

impl Steering for () {}
