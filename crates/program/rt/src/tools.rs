//! The glue to the binary translator.

pub mod dbi;
