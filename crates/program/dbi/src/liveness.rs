//! Liveness analysis: which registers and flags inserted code may overwrite without saving them.
//!
//! A register is dead before an instruction if the block is certain to write all of it before reading any of it. The
//! analysis walks the block backwards. Everything is live at the block's exits, including side exits. A write makes a
//! register dead before the instruction, and a read makes it live. A write that may not happen (a conditional move, a
//! shift by zero, a `rep` with a count of zero) makes nothing dead, and neither does an 8-bit or 16-bit write.
//!
//! A branch back into the block, as in a loop, uses the liveness at its target, so the walk is repeated until it
//! reaches a fixed point. Code outside the block is analysed only if changing it would also flush the block (see
//! `successors`).
//!
//! A dead register may hold garbage for a while. A signal handler could see that, but the interrupted code cannot. rbp
//! is never dead: unoptimised code and stack unwinders rely on it as the frame pointer up to the instruction that pops
//! it.

mod successors;

pub(crate) use successors::Page;

use crate::decode::{Block, Flow, INSTRUCTIONS_MAX};
use crate::register::{FLAGS, Gpr, GprSet};
use iced_x86::{Instruction, InstructionInfoFactory, Mnemonic, OpAccess, OpKind, Register, RflagsBits};

/// The registers and flags that are live at one point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Live {
    pub(crate) registers: GprSet,
    pub(crate) flags: u32,
}

const ALL: Live = Live { registers: GprSet::ALL, flags: FLAGS };

const NOTHING: Live = Live { registers: GprSet::NONE, flags: 0 };

impl Live {
    fn or(self, other: Self) -> Self {
        Self { registers: self.registers.union(other.registers), flags: self.flags | other.flags }
    }

    fn minus(self, other: Self) -> Self {
        Self { registers: self.registers.minus(other.registers), flags: self.flags & !other.flags }
    }
}

/// How one instruction affects liveness.
#[derive(Clone, Copy)]
pub(crate) struct Effect {
    read: Live,
    /// What the instruction overwrites completely and unconditionally.
    written: Live,
    /// The registers that the instruction uses in any way.
    pub(crate) used: GprSet,
    /// The instruction reads or changes arithmetic flags.
    pub(crate) flags: bool,
    /// The instruction accesses memory, explicitly or implicitly.
    pub(crate) memory: bool,
}

/// The successors of an instruction.
#[derive(Clone, Copy)]
enum Successors {
    Next,
    /// The instruction with this index in the block.
    Within(usize),
    Either(usize),
    /// Code outside the block, with this liveness.
    Beyond(Live),
    NextOrBeyond(Live),
    Outside,
}

/// The liveness before each instruction of a block, and after the last one.
pub(crate) struct Liveness {
    live: [Live; INSTRUCTIONS_MAX + 1],
    effects: [Effect; INSTRUCTIONS_MAX],
    count: usize,
}

impl Liveness {
    pub(crate) fn of(block: &Block, mut page: Option<&mut Page>, factory: &mut InstructionInfoFactory) -> Self {
        let nothing = Effect { read: NOTHING, written: NOTHING, used: GprSet::NONE, flags: false, memory: false };
        let count = block.instructions().len();
        let mut all = Self { live: [NOTHING; INSTRUCTIONS_MAX + 1], effects: [nothing; INSTRUCTIONS_MAX], count };
        let mut all_successors = [Successors::Next; INSTRUCTIONS_MAX];
        for (index, instruction) in block.instructions().iter().enumerate() {
            all.effects[index] = effect(instruction, factory);
            all_successors[index] =
                successors(block, block.flows()[index], |target| Some(page.as_mut()?.live_at(target, factory)));
        }
        all.live[count] = ALL;
        while all.walk(&all_successors[..count]) {}
        all
    }

    /// Treats every register and flag as live.
    pub(crate) fn keep_all(&mut self) {
        self.live.fill(ALL);
    }

    /// Makes one backward pass. Returns whether anything changed.
    fn walk(&mut self, all_successors: &[Successors]) -> bool {
        let mut changed = false;
        for (index, successors) in all_successors.iter().enumerate().rev() {
            let next = self.live[index + 1];
            let live_after = match *successors {
                Successors::Next => Some(next),
                Successors::Within(to) => Some(self.live[to]),
                Successors::Either(to) => Some(self.live[to].or(next)),
                Successors::Beyond(live) => Some(live),
                Successors::NextOrBeyond(live) => Some(live.or(next)),
                // The code that takes over at such an instruction may read any register.
                Successors::Outside => None,
            };
            let Effect { read, written, .. } = self.effects[index];
            let found = live_after.map_or(ALL, |live_after| Live {
                registers: live_after.registers.minus(written.registers).union(read.registers).with(Gpr::RBP),
                flags: live_after.flags & !written.flags | read.flags,
            });
            changed |= found != self.live[index];
            self.live[index] = found;
        }
        changed
    }

    pub(crate) fn before(&self, index: usize) -> Live {
        self.live[index]
    }

    pub(crate) fn effect(&self, index: usize) -> &Effect {
        &self.effects[index]
    }

    /// Returns the member of `registers` that the block leaves unused for longest, starting at instruction `index`.
    pub(crate) fn idle_longest(&self, index: usize, registers: impl Iterator<Item = Gpr>) -> Option<Gpr> {
        let idle = |register: &Gpr| {
            self.effects[index..self.count].iter().take_while(|effect| !effect.used.contains(*register)).count()
        };
        registers.max_by_key(idle)
    }
}

/// Whether the arithmetic flags may be read from the start of the block on. It looks no further than the first branch.
pub(crate) fn are_flags_live(block: &Block) -> bool {
    let mut open = FLAGS;
    for (instruction, &flow) in block.instructions().iter().zip(block.flows()) {
        if flow != Flow::Next || instruction.rflags_read() & open != 0 {
            return true;
        }
        if writes_flags_always(instruction) {
            open &= !flags_set_by(instruction);
        }
        if open == 0 {
            return false;
        }
    }
    true
}

/// Returns the successors of an instruction. `beyond` gives the liveness at a target outside the block, if known.
fn successors(block: &Block, flow: Flow, beyond: impl FnOnce(u64) -> Option<Live>) -> Successors {
    let within = |target| block.instructions().iter().position(|i| i.ip() == target);
    match flow {
        Flow::Next => Successors::Next,
        Flow::Conditional(target) => within(target)
            .map_or_else(|| beyond(target).map_or(Successors::Outside, Successors::NextOrBeyond), Successors::Either),
        Flow::Jump(target) => within(target)
            .map_or_else(|| beyond(target).map_or(Successors::Outside, Successors::Beyond), Successors::Within),
        _ => Successors::Outside,
    }
}

/// What the instruction reads and writes.
fn effect(instruction: &Instruction, factory: &mut InstructionInfoFactory) -> Effect {
    let (mut read, mut written, mut all) = (GprSet::NONE, GprSet::NONE, GprSet::NONE);
    let info = factory.info(instruction);
    for used in info.used_registers() {
        let register = used.register();
        let Some(whole) = Gpr::containing(register) else { continue };
        all = all.with(whole);
        match used.access() {
            OpAccess::None | OpAccess::NoMemAccess => {}
            // A 32-bit result clears the upper half.
            OpAccess::Write if register.is_gpr64() || register.is_gpr32() => written = written.with(whole),
            _ => read = read.with(whole),
        }
    }
    // iced already reports that `xor r, r` reads nothing. But a `rep` instruction with a count of zero writes nothing.
    if is_repeated(instruction) {
        written = GprSet::NONE;
    }
    if is_client_request(instruction) {
        read = read.with(Gpr::RAX);
    }
    let flags = if writes_flags_always(instruction) { flags_set_by(instruction) & FLAGS } else { 0 };
    Effect {
        read: Live { registers: read, flags: instruction.rflags_read() & FLAGS },
        written: Live { registers: written, flags },
        used: all,
        memory: !info.used_memory().is_empty(),
        flags: (instruction.rflags_read() | instruction.rflags_modified()) & FLAGS != 0,
    }
}

pub(crate) fn is_client_request(instruction: &Instruction) -> bool {
    let is_rbx = |operand| instruction.op_register(operand) == iced_x86::Register::RBX;
    instruction.mnemonic() == Mnemonic::Xchg && is_rbx(0) && is_rbx(1)
}

fn is_repeated(instruction: &Instruction) -> bool {
    instruction.is_string_instruction() && (instruction.has_rep_prefix() || instruction.has_repne_prefix())
}

/// Flags that get a value that does not depend on what they were.
fn flags_set_by(instruction: &Instruction) -> u32 {
    let defined = instruction.rflags_written() | instruction.rflags_cleared() | instruction.rflags_set();
    // The manuals leave AF undefined here, but every processor gives it a fixed value. Without this, the flags would
    // never be dead before a `test`.
    let logical = matches!(instruction.mnemonic(), Mnemonic::And | Mnemonic::Or | Mnemonic::Xor | Mnemonic::Test);
    if logical { defined | RflagsBits::AF } else { defined }
}

/// Whether the instruction always writes its flags. A shift or `rep` with a count of zero leaves them unchanged.
fn writes_flags_always(instruction: &Instruction) -> bool {
    use Mnemonic as M;
    let shift = matches!(
        instruction.mnemonic(),
        M::Shl | M::Sal | M::Shr | M::Sar | M::Rol | M::Ror | M::Rcl | M::Rcr | M::Shld | M::Shrd
    );
    if is_repeated(instruction) {
        return false;
    }
    if !shift {
        return true;
    }
    let last = instruction.op_count() - 1;
    let wide = instruction.op0_register().is_gpr64() || instruction.memory_size().size() == 8;
    let mask = if wide { 63 } else { 31 };
    match instruction.op_kind(last) {
        OpKind::Register => instruction.op_register(last) != Register::CL,
        _ => instruction.immediate(last) & mask != 0,
    }
}

#[cfg(test)]
mod tests {
    use super::{ALL, Live, Liveness};
    use crate::decode::Block;
    use crate::host::Host;
    use crate::register::{FLAGS, Gpr, GprSet};
    use iced_x86::InstructionInfoFactory;
    use iced_x86::code_asm::{CodeAssembler, al, byte_ptr, cl, eax, ecx, rax, rbp, rbx, rcx, rdi, rdx, rsi};

    struct Code(Vec<u8>);

    impl Host for Code {
        fn read(&self, _address: u64, into: &mut [u8]) -> usize {
            into[..self.0.len()].copy_from_slice(&self.0);
            self.0.len()
        }

        fn is_outside(&self, _address: u64) -> bool {
            false
        }
    }

    /// What is live before the first instruction.
    fn live(write: impl FnOnce(&mut CodeAssembler)) -> Live {
        let mut assembler = CodeAssembler::new(64).unwrap();
        write(&mut assembler);
        assembler.ret().unwrap();
        let block = Block::read(&Code(assembler.assemble(0x1000).unwrap()), 0x1000).unwrap();
        Liveness::of(&block, None, &mut InstructionInfoFactory::new()).before(0)
    }

    #[test]
    fn a_register_that_is_written_first_is_dead() {
        let found = live(|a| a.mov(eax, ecx).unwrap());
        assert!(!found.registers.contains(Gpr::RAX) && found.registers.contains(Gpr::RCX));
        assert_eq!(found.flags, FLAGS);
        assert!(!live(|a| a.xor(eax, eax).unwrap()).registers.contains(Gpr::RAX));
    }

    #[test]
    fn the_frame_pointer_is_always_live() {
        assert!(live(|a| a.pop(rbp).unwrap()).registers.contains(Gpr::RBP));
        assert!(!live(|a| a.pop(rbx).unwrap()).registers.contains(Gpr::RBX));
    }

    #[test]
    fn partial_or_conditional_writes_keep_a_register_live() {
        assert!(live(|a| a.mov(al, byte_ptr(rdi)).unwrap()).registers.contains(Gpr::RAX));
        assert!(live(|a| a.cmove(rax, rbx).unwrap()).registers.contains(Gpr::RAX));
        assert!(live(|a| a.rep().stosb().unwrap()).registers.contains(Gpr::RDI));
        assert!(live(|a| a.rep().movsb().unwrap()).registers.contains(Gpr::RCX));
    }

    #[test]
    fn flags_are_dead_before_what_sets_them_all() {
        assert_eq!(live(|a| a.cmp(rax, rbx).unwrap()).flags, 0);
        assert_eq!(live(|a| a.test(rax, rax).unwrap()).flags, 0);
        assert_eq!(live(|a| a.adc(rax, rbx).unwrap()).flags, iced_x86::RflagsBits::CF);
        assert_eq!(live(|a| a.inc(rax).unwrap()).flags, iced_x86::RflagsBits::CF);
        assert_eq!(live(|a| a.mov(rax, rbx).unwrap()).flags, FLAGS);
    }

    #[test]
    fn a_count_of_zero_sets_no_flags() {
        assert_eq!(live(|a| a.shl(rax, cl).unwrap()).flags, FLAGS);
        assert_eq!(live(|a| a.shl(rax, 64).unwrap()).flags, FLAGS);
        assert_eq!(live(|a| a.shl(eax, 32).unwrap()).flags, FLAGS);
        assert_eq!(live(|a| a.shld(rax, rdx, cl).unwrap()).flags, FLAGS);
        assert_ne!(live(|a| a.shl(rax, 32).unwrap()).flags, FLAGS);
        assert_eq!(live(|a| a.repe().cmpsb().unwrap()).flags, FLAGS);
        assert_ne!(live(|a| a.cmpsb().unwrap()).flags, FLAGS);
    }

    #[test]
    fn a_loop_within_the_block_keeps_dead_what_it_writes_first() {
        let found = live(|a| {
            let mut top = a.create_label();
            a.set_label(&mut top).unwrap();
            a.mov(rax, rbx).unwrap();
            a.add(rcx, rax).unwrap();
            a.jmp(top).unwrap();
        });
        assert_eq!(found.registers, GprSet::NONE.with(Gpr::RBX).with(Gpr::RCX).with(Gpr::RBP));
        assert_eq!(found.flags, 0);
        let found = live(|a| {
            let mut top = a.create_label();
            a.set_label(&mut top).unwrap();
            a.mov(rax, rbx).unwrap();
            a.dec(rcx).unwrap();
            a.jne(top).unwrap();
        });
        assert!(!found.registers.contains(Gpr::RAX) && found.registers.contains(Gpr::RDX));
    }

    #[test]
    fn everything_is_live_at_a_side_exit() {
        let found = live(|a| {
            let mut out = a.create_label();
            a.jrcxz(out).unwrap();
            a.mov(rsi, rcx).unwrap();
            a.set_label(&mut out).unwrap();
            a.nop().unwrap();
        });
        assert_eq!(found, ALL);
    }
}
