//! What every kind of patch needs: a window for the jump, the record of the bytes that other patches have taken,
//! relocation of the displaced instructions, and saved registers.

pub mod saved_regs;
pub mod taken;
pub(crate) mod window;
