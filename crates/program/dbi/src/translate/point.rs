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
//!
//! A breakpoint with conditions tests each of them in the same way, with `lea` and `jrcxz`.

use super::{ExitKind, Translation};
use crate::assembler::Operand;
use crate::host::Host;
use crate::register::{Gpr, GprSet};
use crate::schedule::{CONDITIONS_MAX, COUNTDOWNS, Countdown, Equality, Place, Progress};
use crate::spill_area::PROGRESS;
use crate::tool::Tool;
use crate::writer::spill_slot;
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
            if self.condition(instruction.ip(), 0).is_some() {
                return self.conditional_point(instruction);
            }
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

    fn condition(&self, ip: u64, index: usize) -> Option<Equality> {
        self.params.host.scheduler()?.condition(ip, index)
    }

    fn conditional_point(&mut self, instruction: &Instruction) {
        assert!(self.w.spilled() == GprSet::NONE, "a point has the program's registers");
        self.w.spill(Gpr::RAX);
        self.w.spill(Gpr::RCX);
        let state_in_tests = self.w.state;
        let to_instruction: [_; CONDITIONS_MAX] = core::array::from_fn(|index| {
            let Equality(place, value) = self.condition(instruction.ip(), index)?;
            self.load_rcx(place);
            self.w.code.constant(Gpr::RAX, value.wrapping_neg());
            self.w.code.lea(Gpr::RCX, Operand::indexed(Some(Gpr::RCX), Gpr::RAX, 1, 0));
            let to_next = self.w.code.jump_if_rcx_zero();
            self.w.unspill(GprSet::ALL, true);
            let to_instruction = self.w.code.jump();
            self.w.code.bind(to_next);
            self.w.state = state_in_tests;
            self.w.mark();
            Some(to_instruction)
        });
        self.w.unspill(GprSet::ALL, true);
        self.call_out(ExitKind::Point, instruction.ip(), instruction.next_ip());
        to_instruction.into_iter().flatten().for_each(|jump| self.w.code.bind(jump));
    }

    fn load_rcx(&mut self, place: Place) {
        let code = &mut self.w.code;
        match place {
            Place::General(number) => match Gpr::numbered(number) {
                register @ (Gpr::RAX | Gpr::RCX) => code.load(Gpr::RCX, spill_slot(register)),
                register => code.copy(Gpr::RCX, register),
            },
            // movq rcx, xmm
            Place::Vector(number) => code.bytes(&[0x66, 0x48 | number >> 3 << 2, 0x0F, 0x7E, 0xC1 | (number & 7) << 3]),
            Place::Byte(address) => {
                code.constant(Gpr::RCX, address);
                // movzx ecx, byte [rcx]
                code.bytes(&[0x0F, 0xB6, 0x09]);
            }
            Place::Word(address) => {
                code.constant(Gpr::RCX, address);
                code.load(Gpr::RCX, Operand::at(Gpr::RCX, 0));
            }
        }
    }
}
