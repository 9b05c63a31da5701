//! Translates single instructions. This is the only place that turns the program's branches into branches in the cache.

use super::body::is_nondeterministic;
use super::{ExitKind, Translation};
use crate::assembler::Operand;
use crate::context_switch::kernel_boundary::native_call;
use crate::decode::Flow;
use crate::host::Host;
use crate::liveness::Liveness;
use crate::register::Gpr;
use crate::relocate::{before_rex, copy, opcode_offset};
use crate::schedule::{Mode, Role};
use crate::spill_area::{LEAVE_LIGHT, TARGET};
use crate::stubs;
use crate::tool::{Tool, Treatment};
use iced_x86::{Code, Instruction, OpKind, Register};

const UD2: [u8; 2] = [0x0F, 0x0B];

impl<H: Host, T: Tool> Translation<'_, '_, H, T> {
    /// Emits the equivalent of the block's instruction `index`.
    pub(super) fn instruction(&mut self, index: usize, treatment: Treatment, live: Option<&Liveness>) {
        let instruction = &self.block.instructions()[index];
        let (ip, next) = (instruction.ip(), instruction.next_ip());
        if treatment == Treatment::Event {
            self.call_out(ExitKind::Event, ip, next);
        }
        if self.params.whole_process && instruction.code() == Code::Syscall {
            if ip == native_call() {
                return self.call_natively(next);
            }
            self.call_out(ExitKind::SystemCall, ip, next);
        }
        match self.block.flows()[index] {
            Flow::Next if self.params.role != Role::Uncounted && is_nondeterministic(instruction) => {
                self.w.code.bytes(&UD2);
            }
            Flow::Next => copy(&mut self.w, self.block, live, index),
            Flow::Trap => {
                copy(&mut self.w, self.block, live, index);
                if instruction.code() == Code::Syscall {
                    // `syscall` leaves the address of the next instruction in rcx.
                    self.w.at_instruction((next - self.block.start) as u16);
                    self.w.code.constant(Gpr::RCX, next);
                }
            }
            Flow::Conditional(target) => {
                let bytes = self.block.bytes_of(instruction);
                let at = opcode_offset(bytes);
                let condition = bytes[at + usize::from(bytes[at] == 0x0F)] & 0xF;
                self.branch_out(&[0x0F, 0x80 | condition], ip, target);
            }
            Flow::Counted(target) => self.counted(instruction, target),
            Flow::Jump(target) => self.branch_out(&[0xE9], ip, target),
            Flow::Call(target) => {
                self.push(next);
                self.jump_out(ip, target);
            }
            Flow::IndirectJump => {
                self.load_target(instruction);
                self.look_up();
            }
            Flow::IndirectCall => {
                self.load_target(instruction);
                self.push(next);
                self.look_up();
            }
            Flow::Far => self.call_out(ExitKind::Far, ip, next),
            Flow::Return(drop) => {
                stubs::pop_return_address(&mut self.w, drop);
                self.look_up();
            }
        }
    }

    /// Emits an exit to the host or the tool, which may resume at the code that follows.
    pub(super) fn call_out(&mut self, kind: fn(u32) -> ExitKind, ip: u64, next: u64) {
        // This jump is never relinked, so it need not be aligned.
        self.w.code.bytes(&[0xE9, 0, 0, 0, 0]);
        let back = self.w.code.offset() as u32;
        self.add_exit(kind(back), ip, next);
    }

    /// Translates the `syscall` of [`native`](crate::native), which bypasses the dispatcher. It may change rcx.
    fn call_natively(&mut self, next: u64) {
        // lea rcx, [rip + the code that follows]
        self.w.code.bytes(&[0x48, 0x8D, 0x0D, 0, 0, 0, 0]);
        let from = self.w.code.offset();
        self.w.code.store(Operand::area(TARGET), Gpr::RCX);
        self.w.code.jump_through(Operand::area(LEAVE_LIGHT));
        self.w.code.patch_before(from, (self.w.code.offset() - from) as i32);
        self.w.at_instruction((next - self.block.start) as u16);
        self.w.code.constant(Gpr::RCX, next);
    }

    /// Translates `jrcxz` or `loop`. They reach only 127 bytes, so the copy branches to a near jump, which the
    /// fall-through path skips.
    fn counted(&mut self, instruction: &Instruction, target: u64) {
        let bytes = self.block.bytes_of(instruction);
        self.w.code.bytes(&bytes[..bytes.len() - 1]);
        self.w.code.bytes(&[2]);
        // rcx may have been decremented, so the instruction counts as complete.
        self.w.at_instruction((instruction.next_ip() - self.block.start) as u16);
        let over = self.w.code.jump_short();
        self.w.mark_exit(self.count as u16);
        self.jump_out(instruction.ip(), target);
        self.w.code.bind(over);
        self.w.at_instruction((instruction.next_ip() - self.block.start) as u16);
    }

    /// Pushes the program's return address.
    fn push(&mut self, address: u64) {
        if let Ok(short) = i32::try_from(address) {
            // push short
            self.w.code.bytes(&[0x68]);
            self.w.code.bytes(&short.to_le_bytes());
        } else {
            // push [rip + literal]
            self.w.code.bytes(&[0xFF, 0x35]);
            self.w.code.refer_to(self.literals.literal(address));
        }
        self.w.state.stack += 8;
        self.w.mark();
    }

    fn look_up(&mut self) {
        let tables = self.params.tables;
        stubs::branch(&mut self.w, if self.mode == Mode::Counting { tables.plain } else { tables.guarded });
    }

    /// Loads the target of an indirect jump or call into rcx.
    fn load_target(&mut self, instruction: &Instruction) {
        stubs::free_rcx(&mut self.w);
        if instruction.op0_kind() == OpKind::Register {
            let from = Gpr::containing(instruction.op0_register()).expect("flow() lets only 64-bit operands pass");
            return self.w.code.copy(Gpr::RCX, from);
        }
        // Only the segment and address-size prefixes matter for the load.
        let segment: &[u8] = if instruction.segment_prefix() == Register::FS { &[0x64] } else { &[] };
        if instruction.is_ip_rel_memory_operand() {
            return self.load_word(segment, instruction.ip_rel_memory_address());
        }
        let bytes = self.block.bytes_of(instruction);
        let (prefixes, at) = (before_rex(bytes), opcode_offset(bytes));
        self.w.code.bytes(segment);
        if bytes[..prefixes].contains(&0x67) {
            self.w.code.bytes(&[0x67]);
        }
        let rex = if at > prefixes { bytes[prefixes] & 3 } else { 0 };
        self.w.code.bytes(&[0x48 | rex, 0x8B, bytes[at + 1] & 0xC7 | Gpr::RCX.low() << 3]);
        self.w.code.bytes(&bytes[at + 2..]);
    }

    /// Loads the word at address `word` into rcx. `segment` is a segment prefix, or empty.
    fn load_word(&mut self, segment: &[u8], word: u64) {
        let code = &mut self.w.code;
        let distance = word.wrapping_sub(code.here() + segment.len() as u64 + 7) as i64;
        let (operand, displacement): (&[u8], _) = if let Ok(distance) = i32::try_from(distance) {
            // [rip + distance]
            (&[0x0D], Some(distance))
        } else if let Ok(absolute) = i32::try_from(word) {
            // [absolute]
            (&[0x0C, 0x25], Some(absolute))
        } else {
            code.constant(Gpr::RCX, word);
            // [rcx]
            (&[0x09], None)
        };
        code.bytes(segment);
        // mov rcx, …
        code.bytes(&[0x48, 0x8B]);
        code.bytes(operand);
        if let Some(displacement) = displacement {
            code.bytes(&displacement.to_le_bytes());
        }
    }
}
