//! Reads machine code without changing it: instruction lengths, function bounds and a fast scan for opcodes.

pub(crate) mod byte_scan;
pub mod decode;
pub mod functions;
