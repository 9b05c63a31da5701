//! Translates single instructions. This is the only place that turns the program's branches into branches in the cache.

use super::tick::is_nondeterministic;
use super::{ExitKind, Reference, Translation};
use crate::decode::Flow;
use crate::host::Host;
use crate::liveness::Liveness;
use crate::register::Gpr;
use crate::relocate::{before_rex, copy, opcode_offset};
use crate::stubs;
use crate::tool::{Site, Tool, Treatment};
use iced_x86::{Code, Instruction, OpKind, Register};

const UD2: [u8; 2] = [0x0F, 0x0B];

impl<H: Host, T: Tool> Translation<'_, '_, H, T> {
    /// Emits the equivalent of the block's instruction `index`.
    pub(super) fn instruction(&mut self, site: &Site<'_>, treatment: Treatment, live: &Liveness, index: usize) {
        let instruction = site.instruction;
        let (ip, next) = (instruction.ip(), instruction.next_ip());
        if treatment == Treatment::Event {
            self.call_out(ExitKind::Event, ip, next);
        }
        if self.params.whole_process && site.is_system_call() {
            self.call_out(ExitKind::SystemCall, ip, next);
        }
        match site.flow {
            Flow::Next if self.params.counted_by.is_some() && is_nondeterministic(instruction) => {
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
        // push [rip + word]
        self.w.code.bytes(&[0xFF, 0x35, 0, 0, 0, 0]);
        self.pushed = Some(Reference { at: self.w.code.offset() - 4, word: address });
        self.w.state.stack += 8;
        self.w.mark();
    }

    fn look_up(&mut self) {
        stubs::branch(&mut self.w, self.params.table, self.params.stubs.miss);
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
