//! The preloaded library: interceptors of the libc and C++ runtime functions through which a program synchronises. Each
//! identifies the object and the operation and calls the gate in `relive_rt`.
//!
//! All interceptors follow one pattern. When recording, they perform the real operation and take the event while its
//! effect is exclusive. In replay, they wait for the turn, perform the real operation without blocking, and complete
//! the event. Otherwise they just call the real function.
#![no_std]
// The names, arguments and contracts are those of the C functions.
#![allow(missing_docs)]
// Items are exported as symbols, not through Rust paths.
#![allow(unreachable_pub)]

extern crate alloc;

mod aio;
mod async_lookup;
mod backtrace;
mod barrier;
mod c11;
mod callbacks;
mod cancel;
mod condition;
mod entry;
mod exit_handlers;
mod files;
mod guard;
mod heap;
mod jobs;
mod jumps;
mod last_thread;
mod layout;
mod lazy_init;
mod leak_check;
mod libc_state;
mod loader;
mod module;
mod mpi;
mod mutex;
mod newer;
mod notify;
mod observers;
mod once;
mod printed;
mod processes;
mod real;
mod rseq;
mod rwlock;
mod semaphore;
mod setxid;
mod shared_objects;
mod sharing;
mod signals;
mod spin;
mod stdio;
mod threads;
mod unsupported;
mod variadic;
mod variadic_fd;

relive_sys::memory_functions!("");
relive_sys::never_unwinds!();

#[global_allocator]
static ALLOCATOR: relive_rt::state::allocator::RuntimeAllocator = relive_rt::state::allocator::RuntimeAllocator;

#[panic_handler]
fn panic(info: &core::panic::PanicInfo<'_>) -> ! {
    relive_rt::state::log::fail(format_args!("broken invariant in the runtime, the program is aborted: {info}"))
}
