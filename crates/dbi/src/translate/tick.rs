//! The code at the start of a counted block that makes a tick (see [`crate::schedule`]).
//!
//! ```text
//! tick:  cmp qword fs:[suspend word], 0
//!        jne done
//!        sub dword gs:[budget], 1
//!        js  stop
//! done:
//! ```
//!
//! One instruction changes the budget, so a signal finds the tick either pending or made.

use super::{ExitKind, Translation};
use crate::host::Host;
use crate::spill_area::PROGRESS;
use crate::tool::Tool;
use iced_x86::{Instruction, Mnemonic};

/// The length of `sub` and `js`.
const SKIPPED_BYTES: u8 = 15;

impl<H: Host, T: Tool> Translation<'_, '_, H, T> {
    /// Emits the tick. The flags are saved around it unless they are dead.
    pub(super) fn tick(&mut self, suspend_word: Option<i32>, are_flags_dead: bool) {
        if !are_flags_dead {
            self.w.save_flags(false);
        }
        let code = &mut self.w.code;
        if let Some(offset) = suspend_word {
            code.bytes(&[0x64, 0x48, 0x83, 0x3C, 0x25]);
            code.bytes(&offset.to_le_bytes());
            code.bytes(&[0, 0x75, SKIPPED_BYTES]);
        }
        code.bytes(&[0x65, 0x83, 0x2C, 0x25]);
        code.bytes(&(PROGRESS as i32).to_le_bytes());
        code.bytes(&[1]);
        self.w.state.ticks = false;
        self.w.mark();
        self.w.code.bytes(&[0x0F, 0x88, 0, 0, 0, 0]);
        self.add_exit(ExitKind::Stop(self.w.code.offset() as u32), self.block.start, self.block.start);
        if !are_flags_dead {
            self.w.restore_flags(false);
        }
    }
}

/// Whether the instruction's result is not a function of registers and memory. Counted code gets `ud2` in its place, so
/// that the host can record it. This reaches generated code, which the host cannot patch.
pub(super) fn is_nondeterministic(instruction: &Instruction) -> bool {
    use Mnemonic::{Cpuid, Lsl, Rdpid, Rdrand, Rdseed, Rdtsc, Rdtscp, Xgetbv};
    match instruction.mnemonic() {
        Cpuid | Xgetbv | Rdtsc | Rdtscp | Rdpid | Rdrand | Rdseed => true,
        Lsl => instruction.op1_kind() == iced_x86::OpKind::Register && crate::schedule::emulates_lsl(),
        _ => false,
    }
}
