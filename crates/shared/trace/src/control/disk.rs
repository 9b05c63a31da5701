//! The disk space that a recording with [`SPARES_DISK`] leaves to the test that it wraps, and to other tests.
//!
//! The launcher and the runtime ask the file system before they grow the trace, and act as on a full disk if too little
//! would be left. So the rule holds while the test and other recorders use that disk too.

use super::flag::SPARES_DISK;

/// The space that stays free however small the trace is.
pub const RESERVE_BYTES_MIN: u64 = 16 << 20;

/// The space that must stay free beside a trace, or a copy of a file, of this size. It leaves that a quarter of the space
/// at most. `flags` are those of the control block.
pub const fn reserve_bytes(flags: u32, size: u64) -> u64 {
    if flags & SPARES_DISK == 0 { 0 } else { size.saturating_mul(3).saturating_add(RESERVE_BYTES_MIN) }
}
