//! What relive knows about MPI without compiling against an implementation.
//!
//! - [`Function`]: one row of the exhaustive table of MPI functions. The runtime intercepts a function by its row, and
//!   `docs/mpi-functions.md` is generated from the rows.
//! - [`Abi`]: the constants and layouts of Open MPI, MPICH and the MPI-5 standard ABI.
//!
//! The crate runs inside the recorded process, so it has no `std` and no dependency.
#![no_std]
#![forbid(unsafe_code)]

mod abi;
mod arguments;
mod function;
mod sent;
mod table;

pub use abi::{Abi, Combiner, Constant, Family};
pub use function::{
    Amount, Argument, Buffer, Callback, Class, Completion, Form, Function, Output, Ranks, Scope, Start, Window,
};
pub use table::{Entry, all, extensions, find, find_by_id, find_extension, find_internal, id_of};

/// Whether the library with this file name is `OpenBLAS`. The threads of its pool only compute for its callers, and give
/// the same results in any order.
pub fn is_openblas(name: &[u8]) -> bool {
    name.starts_with(b"libopenblas") || name.starts_with(b"libscipy_openblas")
}
