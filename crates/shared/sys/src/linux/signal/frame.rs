//! Builds the `ucontext_t` of a signal frame as the kernel would.

use super::{Context, RIP};

impl Context {
    /// A context with these `general` registers in encoding order, and with its `xsave` image at `vectors`.
    pub fn new(general: &[u64; 16], flags: u64, pc: u64, vectors: u64) -> Self {
        /// `UC_FP_XSTATE`, `UC_SIGCONTEXT_SS` and `UC_STRICT_RESTORE_SS`.
        const PARTS: u64 = 7;
        /// cs, gs, fs and ss.
        const SELECTORS: u64 = 0x002B_0000_0000_0033;
        let mut new = Self {
            flags: PARTS,
            link: 0,
            stack: [0; 3],
            registers: [0; 23],
            floating_point: vectors,
            reserved: [0; 8],
            mask: 0,
        };
        for (number, &value) in general.iter().enumerate() {
            *new.operand(number) = value;
        }
        new.registers[RIP..RIP + 3].copy_from_slice(&[pc, flags, SELECTORS]);
        new
    }
}
