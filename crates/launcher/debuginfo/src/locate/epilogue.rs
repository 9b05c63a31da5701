//! Finds the frame of a function that has no call frame information, such as musl's, by following its code to a return.

use super::machine::Registers;
use crate::code::CodeFile;
use iced_x86::{FlowControl, Instruction, Mnemonic, OpKind, Register};
use std::collections::HashSet;

/// The most instructions that are looked at.
const INSTRUCTIONS_MAX: usize = 600;

/// What the code will take from the stack, by the offsets from the stack pointer.
#[derive(Clone, Debug, Default)]
pub(super) struct Epilogue {
    /// That of the return address.
    pub(super) depth: i64,
    /// The callee-saved registers, by their DWARF numbers. A later entry replaces an earlier one.
    pub(super) restored: Vec<(u16, i64)>,
}

impl Epilogue {
    /// Follows the code from the file address `start` on. There is no result if it computes its stack pointer.
    pub(super) fn find(file: &CodeFile, start: u64) -> Option<Self> {
        let (mut paths, mut seen) = (vec![(start, Self::default())], HashSet::new());
        while let Some((address, mut frame)) = paths.pop().filter(|_| seen.len() < INSTRUCTIONS_MAX) {
            let Some(instruction) = seen.insert(address).then(|| file.instruction(address)).flatten() else { continue };
            let (target, next) = (instruction.near_branch_target(), instruction.next_ip());
            match instruction.flow_control() {
                FlowControl::Return => return Some(frame),
                // A tail call through the GOT.
                FlowControl::IndirectBranch if instruction.is_ip_rel_memory_operand() => return Some(frame),
                FlowControl::UnconditionalBranch => paths.push((target, frame)),
                FlowControl::ConditionalBranch => paths.extend([(target, frame.clone()), (next, frame)]),
                // The function that it calls may never return, and another one follows then. So other paths come first.
                FlowControl::Call | FlowControl::IndirectCall => paths.insert(0, (next, frame)),
                FlowControl::Next if instruction.mnemonic() != Mnemonic::Hlt => {
                    frame.apply(&instruction)?;
                    paths.push((next, frame));
                }
                _ => {}
            }
        }
        None
    }

    fn apply(&mut self, instruction: &Instruction) -> Option<()> {
        let has_constant = matches!(instruction.op1_kind(), OpKind::Immediate8to64 | OpKind::Immediate32to64);
        match (instruction.mnemonic(), instruction.op0_register()) {
            (Mnemonic::Add, Register::RSP) if has_constant => self.depth += instruction.immediate(1) as i64,
            (Mnemonic::Sub, Register::RSP) if has_constant => self.depth -= instruction.immediate(1) as i64,
            (Mnemonic::Leave, _) | (_, Register::RSP) => return None,
            // A register that is yet to be pushed still has the caller's value.
            (Mnemonic::Pop, register) if self.depth >= 0 => {
                self.restored.extend(dwarf_number(register).map(|number| (number, self.depth)));
                self.depth += 8;
            }
            _ => self.depth += i64::from(instruction.stack_pointer_increment()),
        }
        Some(())
    }
}

fn dwarf_number(register: Register) -> Option<u16> {
    match register {
        Register::RBX => Some(Registers::RBX),
        Register::RBP => Some(Registers::RBP),
        Register::R12 | Register::R13 | Register::R14 | Register::R15 => Some(register.number() as u16),
        _ => None,
    }
}
