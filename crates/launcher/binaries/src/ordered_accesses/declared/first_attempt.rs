//! Finds the load with which a compare-and-swap loop begins.
//!
//! That load decides whether the first attempt succeeds, and so how many events the loop takes. Compilers make such
//! loops of OpenMP reductions and of operations like `fetch_or`, and no debug information marks the load. The search
//! follows the expected value backwards from `rax`, through copies and the frame, along all paths.

use super::function::{Access, Function, Place};
use iced_x86::{FlowControl, Instruction, InstructionInfoFactory, Mnemonic, OpAccess, OpKind, Register};
use std::collections::HashMap;

/// The most instructions that the search visits for one loop.
const STEPS_MAX: usize = 96;

/// Where the expected value is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Holder {
    Register(Register),
    Frame(Place),
}

/// What an instruction does to the expected value.
enum Step {
    /// Before the instruction it is here.
    From(Holder),
    Loads(Access),
    Computes,
}

/// The loads that give the expected value to the function's `lock cmpxchg` instructions.
pub(super) fn loads(function: &Function<'_>) -> Vec<Access> {
    let all = &function.instructions;
    let is_swap = |index: &usize| all[*index].mnemonic() == Mnemonic::Cmpxchg && all[*index].has_lock_prefix();
    let swaps: Vec<usize> = (0..all.len()).filter(is_swap).collect();
    let mut found = Vec::new();
    if swaps.is_empty() {
        return found;
    }
    let mut jumps: HashMap<u64, Vec<usize>> = HashMap::new();
    for (index, jump) in all.iter().enumerate().filter(|(_, it)| it.op0_kind() == OpKind::NearBranch64) {
        jumps.entry(jump.near_branch_target()).or_default().push(index);
    }
    for swap in swaps {
        let mut visited = vec![(swap, Holder::Register(Register::RAX))];
        let mut next = 0;
        while let Some(&(index, holder)) = visited[..visited.len().min(STEPS_MAX)].get(next) {
            next += 1;
            let falling = index.checked_sub(1).filter(|&before| falls_through(&all[before]));
            for before in jumps.get(&all[index].ip()).into_iter().flatten().copied().chain(falling) {
                match step(function, before, holder) {
                    Step::From(holder) if !visited.contains(&(before, holder)) => visited.push((before, holder)),
                    Step::Loads(access) => found.push(access),
                    Step::From(_) | Step::Computes => {}
                }
            }
        }
    }
    found
}

fn falls_through(instruction: &Instruction) -> bool {
    use FlowControl::{Call, ConditionalBranch, IndirectCall, Next};
    matches!(instruction.flow_control(), Next | ConditionalBranch | Call | IndirectCall)
}

fn step(function: &Function<'_>, index: usize, holder: Holder) -> Step {
    let instruction = &function.instructions[index];
    let access = function.access(index);
    let is_copy = instruction.op_count() == 2 && is_move(instruction.mnemonic());
    let is_written = match holder {
        Holder::Register(register) => writes(instruction, register),
        Holder::Frame(slot) => {
            is_copy && instruction.op0_kind() == OpKind::Memory && access.is_some_and(|it| it.place == slot)
        }
    };
    match access {
        _ if !is_written => Step::From(holder),
        _ if is_copy && instruction.op1_kind() == OpKind::Register => {
            Step::From(Holder::Register(instruction.op1_register().full_register()))
        }
        // Only code without optimisation keeps values in a frame that `rbp` leads to.
        Some(Access { place: slot @ Place::Frame(Register::RBP, _), .. })
            if is_copy && Holder::Frame(slot) != holder =>
        {
            Step::From(Holder::Frame(slot))
        }
        Some(access) if is_copy && instruction.op1_kind() == OpKind::Memory => Step::Loads(access),
        _ => Step::Computes,
    }
}

fn is_move(mnemonic: Mnemonic) -> bool {
    use Mnemonic::{Mov, Movapd, Movaps, Movd, Movq, Movsd, Movss, Movsx, Movsxd, Movzx};
    use Mnemonic::{Vmovapd, Vmovaps, Vmovd, Vmovq, Vmovsd, Vmovss};
    matches!(mnemonic, Mov | Movzx | Movsx | Movsxd | Movd | Movq | Movss | Movsd | Movaps | Movapd)
        || matches!(mnemonic, Vmovd | Vmovq | Vmovss | Vmovsd | Vmovaps | Vmovapd)
}

fn writes(instruction: &Instruction, register: Register) -> bool {
    const PRESERVED: [Register; 6] =
        [Register::RBX, Register::RBP, Register::R12, Register::R13, Register::R14, Register::R15];
    if matches!(instruction.flow_control(), FlowControl::Call | FlowControl::IndirectCall) {
        return !PRESERVED.contains(&register);
    }
    let mut factory = InstructionInfoFactory::new();
    let mut used = factory.info(instruction).used_registers().iter();
    used.any(|it| {
        it.register().full_register() == register && !matches!(it.access(), OpAccess::Read | OpAccess::CondRead)
    })
}

#[cfg(test)]
mod tests {
    use super::super::function::tests::function;
    use super::loads;

    /// `lock cmpxchg [rdi], rdx`
    const SWAP: &[u8] = b"\xF0\x48\x0F\xB1\x17";

    fn offsets(parts: &[&[u8]]) -> Vec<u64> {
        loads(&function(&parts.concat())).iter().map(|access| access.offset).collect()
    }

    #[test]
    fn the_expected_value_is_followed_to_its_load() {
        // mov rcx, [rdi]; mov rdx, [rsi]; again: mov rax, rcx; swap; mov rcx, rax; jne again
        assert_eq!(offsets(&[b"\x48\x8B\x0F\x48\x8B\x16\x48\x89\xC8", SWAP, b"\x48\x89\xC1\x75\xF3"]), [0]);
        // mov rax, [rdi]; jmp on; ret; on: swap
        assert_eq!(offsets(&[b"\x48\x8B\x07\xEB\x01\xC3", SWAP]), [0]);
        // push rbp; mov rbp, rsp; mov rax, [rdi]; mov [rbp - 8], rax; xor eax, eax; mov rax, [rbp - 8]; swap
        assert_eq!(offsets(&[b"\x55\x48\x89\xE5\x48\x8B\x07\x48\x89\x45\xF8\x31\xC0\x48\x8B\x45\xF8", SWAP]), [4]);
    }

    #[test]
    fn a_constant_has_no_load() {
        // mov rax, [rdi]; xor eax, eax; swap
        assert!(offsets(&[b"\x48\x8B\x07\x31\xC0", SWAP]).is_empty());
    }
}
