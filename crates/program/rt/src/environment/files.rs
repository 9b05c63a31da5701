//! Files that would look different to a program under relive: `/proc` entries, and the files of a packed trace.

pub(crate) mod packed;
pub mod proc_exe;
mod proc_filter;
