//! What every kind of patch needs: a window for the jump, relocation of the displaced instructions, and saved
//! registers.

pub mod saved_regs;
pub(crate) mod window;
