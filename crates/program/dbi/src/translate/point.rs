//! The code before a point of the scheduler. With a [countdown](crate::Countdown) it is:
//!
//! ```text
//!         spill rax and rcx
//!         movzx eax, spl; movzx ecx, word gs:[countdown + 4 * rax]
//!         jrcxz stop
//!         lea ecx, [rcx - 1]; mov gs:[countdown + 4 * rax], cx
//!         reload both; jmp instruction
//! stop:   reload both; jmp dispatcher
//! ```
//!
//! None of this changes the flags. A single step has no jump to the dispatcher.

use super::{ExitKind, Translation};
use crate::assembler::Operand;
use crate::host::Host;
use crate::register::{Gpr, GprSet};
use crate::schedule::{COUNTDOWNS, Countdown, Progress};
use crate::spill_area::PROGRESS;
use crate::tool::Tool;
use core::mem::offset_of;
use iced_x86::Instruction;

impl<H: Host, T: Tool> Translation<'_, '_, H, T> {
    /// The number of the countdown for the point at `ip`, if it has one.
    pub(super) fn countdown(&self, ip: u64) -> Option<usize> {
        self.params.host.scheduler()?.countdown(ip)
    }

    /// Emits the code of a point.
    pub(super) fn point(&mut self, instruction: &Instruction) {
        let Some(number) = self.countdown(instruction.ip()) else {
            return self.call_out(ExitKind::Point, instruction.ip(), instruction.next_ip());
        };
        assert!(number < COUNTDOWNS, "a countdown lies in its table");
        assert!(self.w.spilled() == GprSet::NONE, "a point has the program's registers");
        let offset = PROGRESS + offset_of!(Progress, countdowns) + number * size_of::<Countdown>();
        let left = Operand::area_indexed(Gpr::RAX, size_of::<Countdown>() as u8, offset as i32);
        self.w.spill(Gpr::RAX);
        self.w.spill(Gpr::RCX);
        // movzx eax, spl
        self.w.code.bytes(&[0x40, 0x0F, 0xB6, 0xC4]);
        self.w.code.load_16_bits(Gpr::RCX, left);
        let to_stop = self.w.code.jump_if_rcx_zero();
        let state_at_stop = self.w.state;
        self.w.code.lea_short(Gpr::RCX, Operand::at(Gpr::RCX, -1));
        self.w.code.store_16_bits(left, Gpr::RCX);
        self.w.unspill(GprSet::ALL, true);
        let to_instruction = self.w.code.jump_short();

        self.w.code.bind(to_stop);
        self.w.state = state_at_stop;
        self.w.mark();
        self.w.unspill(GprSet::ALL, true);
        if !self.params.is_step {
            self.call_out(ExitKind::Point, instruction.ip(), instruction.next_ip());
        }
        self.w.code.bind(to_instruction);
    }
}
