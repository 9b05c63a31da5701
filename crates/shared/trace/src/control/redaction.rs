//! The part of the control block with which output is checked although variables are redacted.

/// Capacity of [`Redaction::values`]. Values that do not fit are left out, so output that holds one is reported as
/// differing.
pub const VALUE_BYTES_MAX: usize = 256 << 10;

/// What the launcher and the runtime exchange about redacted values.
#[derive(Debug)]
#[repr(C)]
pub struct Redaction {
    /// Bytes used of `values`.
    pub values_len: u32,
    /// Recording: the redacted values, each with a NUL after it. None is empty.
    pub values: [u8; VALUE_BYTES_MAX],
}
