//! Chooses the patch window for a conditional breakpoint and relocates the instructions in it.
//!
//! A jump takes five bytes. The instructions that it overwrites run from a stub, with their relative addresses
//! adjusted. That is possible if no branch targets the second or a later instruction and no other thread is inside
//! them. Otherwise only a one-byte trap fits, which is a hundred times slower.
//!
//! `branch_targets` looks for such branches.

use super::branch_targets::CodeLayout;
use super::memory::Memory;
use iced_x86::{
    BlockEncoder, BlockEncoderOptions, Code, FlowControl, Instruction, InstructionBlock, Mnemonic, OpKind, Register,
};
use relive_trace::snapshot::{CODE_BYTES, COPIED_BYTES, LEAD_BYTES};

const JUMP_BYTES: usize = 5;
/// The most instructions before the target that a patch window may include.
const LEADING: usize = 4;

/// A patch window and the code that replaces it.
#[derive(Debug, Default)]
pub(super) struct PatchWindow {
    /// The length of the window, in whole instructions. Less than a jump if only a trap fits; 0 if the instruction
    /// cannot be patched at all.
    pub(super) length: usize,
    /// The relocated instructions from the target on. Execution continues after the window.
    pub(super) code: Vec<u8>,
    /// How many bytes of the window precede the target instruction.
    pub(super) lead: usize,
    /// The relocated instructions that precede the target.
    pub(super) lead_code: Vec<u8>,
}

/// Finds a patch window for the instruction at `pc`. `at` holds the future addresses of the relocated code and of the
/// code that runs before the comparison. `known` describes the surrounding code. With `concurrent`, other threads may
/// be executing anywhere.
pub(super) fn find(memory: &Memory, pc: u64, at: [u64; 2], known: &CodeLayout, concurrent: bool) -> PatchWindow {
    if concurrent {
        return find_concurrent(memory, pc, known, at[0] != 0);
    }
    let single = window_at(memory, pc, at[0], known);
    if single.length == 0 || single.length >= JUMP_BYTES {
        return single;
    }
    // Try to extend the window backwards, over instructions that every path to the target executes.
    let mut start = pc;
    for _ in 0..LEADING {
        let Some(before) = known.before(memory, start) else { break };
        start = before;
        if let Some(found) = leading(memory, [start, pc], at, known) {
            return found;
        }
    }
    single
}

/// Tries a window that starts at `start`, before `pc`.
fn leading(memory: &Memory, [start, pc]: [u64; 2], at: [u64; 2], known: &CodeLayout) -> Option<PatchWindow> {
    let mut taken = take(memory, start);
    while taken.last()?.next_ip() <= pc {
        taken.push(memory.instruction(taken.last()?.next_ip()));
    }
    let first = taken.iter().position(|instruction| instruction.ip() == pc)?;
    // A call returns to the next instruction, which therefore must not lie in the window.
    let before_last = &taken[..taken.len() - 1];
    let unfit = taken.iter().any(Instruction::is_invalid) || before_last.iter().any(calls);
    if length(&taken) < JUMP_BYTES || unfit || has_interfering_branch(memory, &taken, known) {
        return None;
    }
    let lead_code = relocate(&taken[..first], at[1]).filter(|code| code.len() <= LEAD_BYTES)?;
    let code = relocate(&taken[first..], at[0])?;
    Some(PatchWindow { length: length(&taken), code, lead: (pc - start) as usize, lead_code })
}

/// Decodes the whole instructions that a jump at `pc` would overwrite. Returns fewer bytes if what follows may belong
/// to other code.
fn take(memory: &Memory, pc: u64) -> Vec<Instruction> {
    let mut taken = vec![memory.instruction(pc)];
    while length(&taken) < JUMP_BYTES {
        let last = taken[taken.len() - 1];
        let next = memory.instruction(last.next_ip());
        // After an unconditional jump or a return, only padding may be overwritten.
        if last.is_invalid() || ends(&last) && !matches!(next.mnemonic(), Mnemonic::Nop | Mnemonic::Int3) {
            break;
        }
        taken.push(next);
    }
    taken
}

fn window_at(memory: &Memory, pc: u64, at: u64, known: &CodeLayout) -> PatchWindow {
    let taken = take(memory, pc);
    let apart = |taken: &[Instruction]| {
        relocate(taken, at).map(|code| PatchWindow { length: length(taken), code, ..PatchWindow::default() })
    };
    let Some(single) = apart(&taken[..1]) else { return PatchWindow::default() };
    let moves = taken.len() > 1 && taken.iter().all(|i| !i.is_invalid() && !calls(i)) && length(&taken) >= JUMP_BYTES;
    if !moves || has_interfering_branch(memory, &taken, known) { single } else { apart(&taken).unwrap_or(single) }
}

/// Finds how far before `pc` a jump may start while other threads run. A thread that branches past the window's first
/// instruction hits a trap, which is correct but slow. `fifth` says whether an instruction may start at the jump's last
/// byte.
fn find_concurrent(memory: &Memory, pc: u64, known: &CodeLayout, fifth: bool) -> PatchWindow {
    let mut start = pc;
    for _ in 0..=LEADING {
        let mut taken = take(memory, start);
        while taken.last().is_some_and(|last| last.next_ip() <= pc) {
            taken.push(memory.instruction(taken[taken.len() - 1].next_ip()));
        }
        let last_byte = start + JUMP_BYTES as u64 - 1;
        let fits = length(&taken) >= JUMP_BYTES
            && taken.iter().all(is_relocatable)
            && (fifth || taken.iter().all(|instruction| instruction.ip() != last_byte));
        if fits && (taken[0].len() >= JUMP_BYTES || !has_interfering_branch(memory, &taken, known)) {
            return PatchWindow { length: JUMP_BYTES, lead: (pc - start) as usize, ..PatchWindow::default() };
        }
        let Some(before) = known.before(memory, start) else { break };
        start = before;
    }
    PatchWindow { length: 1, ..PatchWindow::default() }
}

/// Whether the instruction behaves the same when it is relocated.
fn is_relocatable(instruction: &Instruction) -> bool {
    // An instruction that traps is identified by its address.
    !instruction.is_invalid()
        && !matches!(instruction.flow_control(), FlowControl::Exception | FlowControl::Interrupt)
        && !matches!(instruction.mnemonic(), Mnemonic::Syscall | Mnemonic::Sysenter)
}

/// Relocates the instruction at `pc` to the address `at`.
pub(super) fn copy(memory: &Memory, pc: u64, at: u64) -> Option<Vec<u8>> {
    let instruction = memory.instruction(pc);
    let fits = |code: &Vec<u8>| code.len() + JUMP_BYTES <= COPIED_BYTES;
    if is_relocatable(&instruction) { relocate(&[instruction], at).filter(fits) } else { None }
}

/// Whether any branch may target one of these instructions other than the first.
fn has_interfering_branch(memory: &Memory, taken: &[Instruction], known: &CodeLayout) -> bool {
    let inside = taken[1].ip()..(taken[0].ip() + JUMP_BYTES as u64).max(taken[taken.len() - 1].ip() + 1);
    known.may_branch_into(memory, taken[0].ip(), &inside)
}

fn length(taken: &[Instruction]) -> usize {
    taken.iter().map(Instruction::len).sum()
}

/// Whether execution never falls through the instruction, so that the following bytes may be anything.
fn ends(instruction: &Instruction) -> bool {
    matches!(
        instruction.flow_control(),
        FlowControl::UnconditionalBranch | FlowControl::IndirectBranch | FlowControl::Return | FlowControl::Exception
    )
}

fn calls(instruction: &Instruction) -> bool {
    matches!(instruction.flow_control(), FlowControl::Call | FlowControl::IndirectCall | FlowControl::Interrupt)
}

/// Relocates the instructions to the address `at`. Returns `None` if that is impossible, for example because it is too
/// far away.
fn relocate(taken: &[Instruction], at: u64) -> Option<Vec<u8>> {
    if at == 0 || taken.iter().any(Instruction::is_invalid) {
        return None;
    }
    let mut code = Vec::new();
    for instruction in taken {
        // Encode them one at a time, so that a branch to the first instruction still targets the breakpoint.
        let at = at + code.len() as u64;
        let target = instruction.near_branch_target();
        if calls(instruction) {
            code.extend_from_slice(&relocate_call(instruction, at)?);
        } else if target != 0 && target == instruction.ip() {
            return None;
        } else {
            code.extend_from_slice(&encoded(instruction, at)?);
        }
    }
    (code.len() <= CODE_BYTES).then_some(code)
}

fn encoded(instruction: &Instruction, at: u64) -> Option<Vec<u8>> {
    let one = std::slice::from_ref(instruction);
    let encoded = BlockEncoder::encode(64, InstructionBlock::new(one, at), BlockEncoderOptions::NONE).ok()?;
    Some(encoded.code_buffer)
}

/// Relocates a call as an explicit push of its original return address, followed by a jump.
fn relocate_call(call: &Instruction, at: u64) -> Option<Vec<u8>> {
    let near = matches!(call.op0_kind(), OpKind::NearBranch64);
    if !near && call.code() != Code::Call_rm64 {
        return None;
    }
    let back = call.next_ip();
    // lea rsp, [rsp - 8]; mov dword [rsp], …; mov dword [rsp + 4], …; jmp …
    let mut code = vec![0x48, 0x8D, 0x64, 0x24, 0xF8, 0xC7, 0x04, 0x24];
    code.extend_from_slice(&(back as u32).to_le_bytes());
    code.extend_from_slice(&[0xC7, 0x44, 0x24, 0x04]);
    code.extend_from_slice(&((back >> 32) as u32).to_le_bytes());
    if !near {
        code.extend_from_slice(&encoded(&jump_of(call)?, at + code.len() as u64)?);
        return Some(code);
    }
    let jump_end = at + code.len() as u64 + JUMP_BYTES as u64;
    let distance = i32::try_from(call.near_branch64().wrapping_sub(jump_end) as i64).ok()?;
    code.push(0xE9);
    code.extend_from_slice(&distance.to_le_bytes());
    Some(code)
}

/// Returns the jump to the target of an indirect call, for use after the return address has been pushed.
fn jump_of(call: &Instruction) -> Option<Instruction> {
    const WORD: u64 = 8;
    let mut jump = *call;
    jump.set_code(Code::Jmp_rm64);
    if call.op0_kind() == OpKind::Register && call.op0_register() == Register::RSP {
        return None;
    }
    if call.op0_kind() == OpKind::Memory && call.memory_base() == Register::RSP {
        jump.set_memory_displacement64(call.memory_displacement64().wrapping_add(WORD));
        jump.set_memory_displ_size(8);
    }
    Some(jump)
}

#[cfg(test)]
mod tests {
    use super::super::memory::Memory;
    use super::relocate_call;

    /// Relocates a call from 0x1000 to 0x5000, and describes the instructions after the push.
    fn instead(call: &[u8]) -> Option<Vec<String>> {
        let call = Memory::of(0x1000, call).instruction(0x1000);
        let (code, mut at, mut seen) = (relocate_call(&call, 0x5000)?, 0, Vec::new());
        let memory = Memory::of(0x5000, &code);
        while at < code.len() {
            let instruction = memory.instruction(0x5000 + at as u64);
            at += instruction.len();
            seen.push(match instruction.near_branch_target() {
                0 => format!("{:?} {:x}", instruction.memory_base(), instruction.memory_displacement64()),
                target => format!("{target:x}"),
            });
        }
        Some(seen.split_off(3))
    }

    #[test]
    fn a_call_leaves_its_own_return_address_and_goes_where_it_would() {
        assert_eq!(instead(&[0xE8, 0, 1, 0, 0]).unwrap(), ["1105"], "call 1105");
        assert_eq!(instead(&[0x41, 0xFF, 0xD5]).unwrap(), ["None 0"], "call r13");
        assert_eq!(instead(&[0xFF, 0x50, 0x10]).unwrap(), ["RAX 10"], "call [rax + 16]");
        assert_eq!(instead(&[0xFF, 0x54, 0x24, 0x78]).unwrap(), ["RSP 80"], "call [rsp + 120]");
        assert_eq!(instead(&[0xFF, 0x15, 0x10, 0, 0, 0]).unwrap(), ["RIP 1016"], "call [rip + 16]");
        assert_eq!(instead(&[0x0F, 0x05]), None, "syscall");
        assert_eq!(instead(&[0xFF, 0xD4]), None, "call rsp");
    }
}
