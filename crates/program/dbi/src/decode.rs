//! Decodes one block of the program and classifies the control flow of each instruction.
//!
//! A block ends at the first instruction that never falls through: a jump, call or return. A conditional branch does
//! not end the block but becomes a side exit. Fall-through code thus stays contiguous, and liveness is known over a
//! longer stretch. A block has a single entry: a branch into its middle starts a new block.

use crate::error::{Error, Refusal};
use crate::far_branch;
use crate::relocate::before_rex;
use iced_x86::{
    Code, Decoder, DecoderOptions, FlowControl, Instruction, InstructionInfoFactory, Mnemonic, OpAccess, OpKind,
    Register,
};

/// Maximum number of instructions in a block.
pub(crate) const INSTRUCTIONS_MAX: usize = 64;
/// Maximum size of a block in the program.
pub(crate) const SOURCE_BYTES: usize = 256;
/// Maximum size of a self-checking block, unless it is a single instruction. Code after a branch is often not reached,
/// so comparing more would be wasted.
pub(crate) const CHECKED_BYTES: u64 = 64;
/// Maximum length of an x86 instruction.
pub(crate) const INSTRUCTION_BYTES_MAX: usize = 15;

/// Where control goes after an instruction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// To the next instruction.
    Next,
    /// To the target or the next instruction, depending on the flags.
    Conditional(u64),
    /// To the target or the next instruction, depending on rcx: `jrcxz`, `loop` and their variants.
    Counted(u64),
    /// To the target.
    Jump(u64),
    /// To the target, after pushing the return address.
    Call(u64),
    /// To the address in its operand.
    IndirectJump,
    /// To the address in its operand, after pushing the return address.
    IndirectCall,
    /// To the address popped from the stack. The value is the number of further bytes to pop.
    Return(u16),
    /// To an address and a code segment in memory: `iret`, and far jumps, calls and returns.
    Far,
    /// Into the kernel, or to a trap: `syscall`, `int`, `ud2`.
    Trap,
}

/// The instructions of a block.
#[derive(Clone, Copy)]
pub(crate) struct Block {
    pub(crate) start: u64,
    bytes: [u8; SOURCE_BYTES],
    instructions: [Instruction; INSTRUCTIONS_MAX],
    flows: [Flow; INSTRUCTIONS_MAX],
    /// A bit for each instruction that [`is_ordinary`].
    ordinary: u64,
    count: usize,
}

const _: () = assert!(INSTRUCTIONS_MAX <= u64::BITS as usize);

impl Block {
    /// Memory for a block.
    pub(crate) fn new() -> Self {
        Self {
            start: 0,
            bytes: [0; SOURCE_BYTES],
            instructions: [Instruction::default(); INSTRUCTIONS_MAX],
            flows: [Flow::Next; INSTRUCTIONS_MAX],
            ordinary: 0,
            count: 0,
        }
    }

    #[cfg(test)]
    pub(crate) fn read(host: &impl crate::host::Host, start: u64) -> Result<Self, Error> {
        let mut block = Self::new();
        block.decode(start, |into| host.read(start, into))?;
        Ok(block)
    }

    /// Replaces the block with the one at `start`. `read` copies the code there, and returns how much it could.
    pub(crate) fn decode(&mut self, start: u64, read: impl FnOnce(&mut [u8]) -> usize) -> Result<(), Error> {
        self.start = start;
        self.count = 0;
        self.ordinary = 0;
        let length = read(&mut self.bytes).min(SOURCE_BYTES);
        if length == 0 {
            return Err(Error::Unreadable { ip: start });
        }
        self.bytes[length..].fill(0);
        let mut decoder = Decoder::with_ip(64, &self.bytes[..length], start, DecoderOptions::NONE);
        while self.count < INSTRUCTIONS_MAX && decoder.can_decode() {
            let instruction = &mut self.instructions[self.count];
            decoder.decode_out(instruction);
            if is_ordinary(instruction) {
                self.flows[self.count] = Flow::Next;
                self.ordinary |= 1 << self.count;
                self.count += 1;
                continue;
            }
            let at = (instruction.ip() - start) as usize;
            let bytes = &self.bytes[at..at + instruction.len()];
            correct_pause(instruction, bytes);
            let short = is_short_branch(instruction, bytes);
            let flow = match if short { Err(Refusal::ShortOperand) } else { flow(instruction) } {
                Ok(flow) => flow,
                // End the block here. The refused instruction may never be reached.
                Err(_) if self.count > 0 => break,
                // The instruction runs into unreadable memory. Run natively, it raises the correct fault.
                Err(Refusal::Invalid) if length < INSTRUCTION_BYTES_MAX => {
                    return Err(Error::NotExecutable { ip: start });
                }
                Err(why) => return Err(Error::Refused { ip: start, why }),
            };
            self.flows[self.count] = flow;
            self.count += 1;
            if ends(flow) {
                break;
            }
        }
        Ok(())
    }

    /// Drops the second half of the instructions. Returns `false` if there is only one.
    pub(crate) fn shorten(&mut self) -> bool {
        let more = self.count > 1;
        self.count = self.count.div_ceil(2);
        more
    }

    /// Ends the block at its first `ud2` with a jump, if `target` gives one for the address of that.
    pub(crate) fn jump_over_trap(&mut self, target: impl FnOnce(u64) -> Option<u64>) {
        let Some(index) = self.indices(false).find(|&index| self.instructions[index].code() == Code::Ud2) else {
            return;
        };
        if let Some(target) = target(self.instructions[index].ip()) {
            self.flows[index] = Flow::Jump(target);
            self.count = index + 1;
        }
    }

    /// Keeps only the first instruction.
    pub(crate) fn keep_first(&mut self) {
        self.count = 1;
    }

    /// Whether the program's code at the block's start begins with `bytes`.
    pub(crate) fn starts_with(&self, bytes: &[u8]) -> bool {
        self.bytes.starts_with(bytes)
    }

    /// Truncates the block before the first instruction that extends past `address`. If that is the first instruction,
    /// keeps it alone and returns `false`.
    pub(crate) fn cut(&mut self, address: u64) -> bool {
        let count = self.instructions().iter().take_while(|instruction| instruction.next_ip() <= address).count();
        self.count = count.max(1);
        count > 0
    }

    /// Truncates the block after the first instruction that may modify code, or that serialises the processor so that
    /// it sees modified code. Only other threads can then change the block while it runs. Writes to the stack are
    /// ignored, because no program keeps its stack in the code it is about to run.
    pub(crate) fn end_where_code_may_change(&mut self, factory: &mut InstructionInfoFactory) {
        let last = self.instructions().iter().position(|instruction| {
            let serializes = matches!(instruction.mnemonic(), Mnemonic::Cpuid | Mnemonic::Serialize);
            serializes || flow(instruction) == Ok(Flow::Trap) || writes(instruction, factory)
        });
        self.count = last.map_or(self.count, |last| last + 1);
        self.cut(self.start + CHECKED_BYTES);
    }

    /// The program's bytes at the addresses `from..to`, which must lie in the block.
    pub(crate) fn bytes(&self, from: u64, to: u64) -> &[u8] {
        &self.bytes[(from - self.start) as usize..(to - self.start) as usize]
    }

    pub(crate) fn instructions(&self) -> &[Instruction] {
        &self.instructions[..self.count]
    }

    /// The control flow of each instruction.
    pub(crate) fn flows(&self) -> &[Flow] {
        &self.flows[..self.count]
    }

    /// The indices of the instructions, in ascending order. Those that [`is_ordinary`] are left out, unless `has_all`.
    pub(crate) fn indices(&self, has_all: bool) -> impl Iterator<Item = usize> + use<> {
        let count = self.count;
        let mut rest = if has_all { u64::MAX } else { !self.ordinary };
        core::iter::from_fn(move || {
            let index = rest.trailing_zeros() as usize;
            rest &= rest.wrapping_sub(1);
            (index < count).then_some(index)
        })
    }

    /// The instruction's bytes in the program.
    pub(crate) fn bytes_of(&self, instruction: &Instruction) -> &[u8] {
        let at = (instruction.ip() - self.start) as usize;
        &self.bytes[at..at + instruction.len()]
    }

    /// The address after the last instruction.
    pub(crate) fn end(&self) -> u64 {
        self.instructions().last().map_or(self.start, Instruction::next_ip)
    }
}

/// Whether the instruction is of a common kind that runs unchanged at any address, does not branch and is not atomic. This
/// test spares most instructions all others.
#[inline(always)]
fn is_ordinary(instruction: &Instruction) -> bool {
    use Mnemonic::{
        Add, And, Cmp, Dec, Imul, Inc, Lea, Mov, Movaps, Movdqa, Movdqu, Movq, Movsxd, Movups, Movzx, Nop, Or, Pop,
        Push, Pxor, Sar, Shl, Shr, Sub, Test, Xor, Xorps,
    };
    let is_common = matches!(instruction.mnemonic(), Mov | Movzx | Movsxd | Lea | Push | Pop | Nop)
        || matches!(instruction.mnemonic(), Add | Sub | Inc | Dec | Imul | Cmp | Test)
        || matches!(instruction.mnemonic(), And | Or | Xor | Shl | Shr | Sar)
        || matches!(instruction.mnemonic(), Movaps | Movups | Movdqa | Movdqu | Movq | Pxor | Xorps);
    is_common
        && !instruction.has_lock_prefix()
        && !instruction.is_ip_rel_memory_operand()
        && ![instruction.segment_prefix(), instruction.op0_register(), instruction.op1_register()]
            .contains(&Register::GS)
}

/// Turns a `pause` with REX.B into `xchg r8, rax`, which AMD's processors execute for it. Where it does pause, the exchange
/// only keeps the two registers live. `bytes` end with the instruction.
pub(crate) fn correct_pause(instruction: &mut Instruction, bytes: &[u8]) {
    if instruction.code() == Code::Pause && matches!(bytes, [.., rex, _] if rex & 0xF1 == 0x41) {
        instruction.set_code(Code::Xchg_r64_RAX);
        instruction.set_op0_register(Register::R8);
        instruction.set_op1_register(Register::RAX);
    }
}

/// Whether the instruction writes to memory outside the current stack frame.
fn writes(instruction: &Instruction, factory: &mut InstructionInfoFactory) -> bool {
    factory.info(instruction).used_memory().iter().any(|memory| {
        let reads = matches!(memory.access(), OpAccess::Read | OpAccess::CondRead | OpAccess::NoMemAccess);
        let own =
            memory.base() == Register::RBP && memory.index() == Register::None && (memory.displacement() as i64) < 0;
        !reads && memory.base() != Register::RSP && !own
    })
}

/// Whether the instruction has a `lock` prefix, or is an `xchg` with memory.
pub(crate) fn is_locked(instruction: &Instruction) -> bool {
    let is_exchange = instruction.mnemonic() == Mnemonic::Xchg;
    instruction.has_lock_prefix() || is_exchange && instruction.op_kinds().any(|kind| kind == OpKind::Memory)
}

/// Whether an instruction with this control flow ends a block.
fn ends(flow: Flow) -> bool {
    matches!(
        flow,
        Flow::Jump(_) | Flow::Call(_) | Flow::IndirectJump | Flow::IndirectCall | Flow::Return(_) | Flow::Far
    )
}

/// Whether the block's last instruction can fall through.
pub(crate) fn falls_through(block: &Block) -> bool {
    !block.flows().last().copied().is_some_and(ends)
}

/// Returns the control flow of an instruction, or the reason why it cannot be translated.
pub(crate) fn flow(instruction: &Instruction) -> Result<Flow, Refusal> {
    if let Some(why) = refusal(instruction) {
        return Err(why);
    }
    let near = instruction.op_count() == 1 && instruction.op0_kind() == OpKind::NearBranch64;
    let target = if near { instruction.near_branch_target() } else { 0 };
    Ok(match instruction.flow_control() {
        _ if far_branch::is_emulated(instruction) => Flow::Far,
        FlowControl::UnconditionalBranch => Flow::Jump(target),
        FlowControl::ConditionalBranch if instruction.is_jcc_short_or_near() => Flow::Conditional(target),
        FlowControl::ConditionalBranch => Flow::Counted(target),
        FlowControl::IndirectBranch => Flow::IndirectJump,
        FlowControl::IndirectCall => Flow::IndirectCall,
        FlowControl::Call if near => Flow::Call(target),
        FlowControl::Return => Flow::Return(if instruction.op_count() == 1 { instruction.immediate16() } else { 0 }),
        FlowControl::Call | FlowControl::Interrupt | FlowControl::Exception => Flow::Trap,
        _ => Flow::Next,
    })
}

/// Whether a branch has an operand-size prefix (0x66), which makes it a 16-bit branch on some processors and is ignored
/// on others. With REX.W all processors ignore the prefix; compilers use that to pad calls to `__tls_get_addr`.
fn is_short_branch(instruction: &Instruction, bytes: &[u8]) -> bool {
    let flow = instruction.flow_control();
    if matches!(
        flow,
        FlowControl::Next | FlowControl::Interrupt | FlowControl::Exception | FlowControl::XbeginXabortXend
    ) {
        return false;
    }
    let prefixes = before_rex(bytes);
    let wide = bytes.get(prefixes).is_some_and(|b| b & 0xF8 == 0x48);
    !wide && bytes[..prefixes].contains(&0x66)
}

fn refusal(instruction: &Instruction) -> Option<Refusal> {
    use FlowControl as F;
    let code = instruction.code();
    let near = match instruction.flow_control() {
        F::Return => matches!(code, Code::Retnq | Code::Retnq_imm16),
        F::IndirectBranch => code == Code::Jmp_rm64,
        F::IndirectCall => code == Code::Call_rm64,
        _ => true,
    };
    let far_operand = matches!(instruction.op0_kind(), OpKind::FarBranch16 | OpKind::FarBranch32);
    let kernel = matches!(instruction.mnemonic(), Mnemonic::Sysret | Mnemonic::Sysexit | Mnemonic::Sysenter);
    if instruction.is_invalid() {
        return Some(Refusal::Invalid);
    }
    if !near && !far_branch::is_emulated(instruction) || kernel || instruction.op_count() > 0 && far_operand {
        return Some(Refusal::Far);
    }
    if instruction.mnemonic() == Mnemonic::Xbegin {
        return Some(Refusal::Transaction);
    }
    let of_gs =
        |number| instruction.op_kind(number) == OpKind::Register && instruction.op_register(number) == Register::GS;
    if instruction.memory_segment() == Register::GS && uses_segment(instruction)
        || matches!(
            instruction.mnemonic(),
            Mnemonic::Rdgsbase | Mnemonic::Wrgsbase | Mnemonic::Swapgs | Mnemonic::Lgs | Mnemonic::Lkgs
        )
        || (0..instruction.op_count()).any(of_gs)
    {
        return Some(Refusal::ThreadArea);
    }
    (instruction.memory_base() == Register::EIP).then_some(Refusal::ShortInstructionPointer)
}

/// Whether the instruction has an effective gs prefix. The prefix has no effect on `lea` and long no-ops.
fn uses_segment(instruction: &Instruction) -> bool {
    instruction.segment_prefix() == Register::GS
        && !matches!(instruction.mnemonic(), Mnemonic::Lea | Mnemonic::Nop | Mnemonic::Reservednop)
}

#[cfg(test)]
mod tests;
