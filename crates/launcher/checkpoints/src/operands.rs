//! Says from which registers and memory an instruction has made a value. It needs only the registers before the
//! instruction, and runs nothing.

mod lanes;
pub mod operation;

use crate::inspector::Step;
use iced_x86::{ConditionCode, FlowControl, InstructionInfoFactory, Mnemonic as M, OpAccess, OpKind, Register};
use std::ops::Range;

/// Some bytes of a register or of memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slot {
    /// The whole register, or [`Register::None`] for memory.
    pub register: Register,
    /// The address, or the offset in the register.
    pub start: u64,
    /// The number of bytes.
    pub size: u64,
}

impl Slot {
    /// `size` bytes at the address `start`.
    pub fn memory(start: u64, size: u64) -> Self {
        Self { register: Register::None, start, size }
    }

    /// The bytes that the name `register` stands for.
    pub fn of(register: Register) -> Self {
        let is_high = matches!(register, Register::AH | Register::BH | Register::CH | Register::DH);
        Self { register: register.full_register(), start: is_high.into(), size: register.size() as u64 }
    }

    /// Whether it is in memory.
    pub fn is_memory(self) -> bool {
        self.register == Register::None
    }

    /// Its addresses, or its offsets in the register.
    pub fn range(self) -> Range<u64> {
        self.start..self.start.saturating_add(self.size)
    }

    /// The bytes that both have.
    pub fn overlap(self, other: Self) -> Option<Self> {
        let start = self.start.max(other.start);
        let end = self.range().end.min(other.range().end);
        (self.register == other.register && start < end).then(|| Self { start, size: end - start, ..self })
    }

    /// Those of `size` bytes at `offset` that it has.
    pub fn part(self, offset: u64, size: u64) -> Option<Self> {
        self.overlap(Self { start: self.start.wrapping_add(offset), size, ..self })
    }
}

/// What an instruction has made a value from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// Nothing but the instruction itself.
    Constant,
    /// One input, perhaps changed by a constant.
    One(Slot),
    /// Several inputs, or none that can be followed.
    Several(Vec<Slot>),
}

/// A memory access of an instruction.
#[derive(Clone, Copy, Debug)]
pub struct Access {
    /// The bytes.
    pub slot: Slot,
    /// The base register of their address.
    pub base: Register,
    /// Its index register.
    pub index: Register,
    /// Whether it writes.
    pub writes: bool,
}

/// Whether `access` may write.
pub fn writes(access: OpAccess) -> bool {
    matches!(access, OpAccess::Write | OpAccess::CondWrite | OpAccess::ReadWrite | OpAccess::ReadCondWrite)
}

fn reads(access: OpAccess) -> bool {
    matches!(access, OpAccess::Read | OpAccess::CondRead | OpAccess::ReadWrite | OpAccess::ReadCondWrite)
}

impl Step {
    /// The value of a general register, and 0 for any other.
    pub fn get(&self, register: Register) -> u64 {
        self.value(Slot::of(register)).unwrap_or(0)
    }

    /// The value of a part of a general register.
    pub fn value(&self, slot: Slot) -> Option<u64> {
        let whole = slot.register.is_gpr64().then(|| self.general[slot.register.number()])?;
        Some(whole >> (8 * slot.start) & u64::MAX >> (64 - 8 * slot.size.clamp(1, 8)))
    }

    fn address_part(&self, register: Register) -> Option<u64> {
        match register {
            Register::FS => Some(self.fs_base),
            _ if register.is_segment_register() => Some(0),
            _ => self.value(Slot::of(register)),
        }
    }

    /// The memory at `address` that the instruction covers with all its repetitions.
    fn repeated(&self, address: u64, size: usize) -> Slot {
        const DIRECTION_FLAG: u64 = 1 << 10;
        if !self.instruction.is_string_instruction() || !self.instruction.has_rep_prefix() {
            return Slot::memory(address, size as u64);
        }
        let element = self.instruction.memory_size().size() as u64;
        let all = self.get(Register::RCX).saturating_mul(element);
        let below = if self.flags & DIRECTION_FLAG == 0 { 0 } else { all.saturating_sub(element) };
        Slot::memory(address.wrapping_sub(below), all)
    }

    /// An operand, unless it is a constant.
    pub fn operand(&self, number: u32) -> Option<Slot> {
        let instruction = &self.instruction;
        match instruction.op_kinds().nth(number as usize)? {
            OpKind::Register => Some(Slot::of(instruction.op_register(number))),
            OpKind::Memory | OpKind::MemorySegRSI | OpKind::MemoryESRDI => {
                let address = instruction.virtual_address(number, 0, |register, _, _| self.address_part(register))?;
                Some(self.repeated(address, instruction.memory_size().size()))
            }
            _ => None,
        }
    }

    /// Where an indirect branch or a return has its target.
    pub fn branch_target(&self) -> Option<Slot> {
        match self.instruction.flow_control() {
            FlowControl::Return => Some(Slot::memory(self.get(Register::RSP), 8)),
            FlowControl::IndirectBranch | FlowControl::IndirectCall => self.operand(0),
            _ => None,
        }
    }

    /// The memory that the instruction reads or writes.
    pub fn accesses(&self) -> Vec<Access> {
        let mut factory = InstructionInfoFactory::new();
        let all = factory.info(&self.instruction).used_memory().iter().filter_map(|used| {
            let address = used.virtual_address(0, |register, _, _| self.address_part(register))?;
            let slot = self.repeated(address, used.memory_size().size());
            Some(Access { slot, base: used.base(), index: used.index(), writes: writes(used.access()) })
        });
        all.collect()
    }

    /// Whether code without steps has run between this step and the next one: the runtime, the allocator or the kernel.
    pub fn calls_outside(&self, next: &Self) -> bool {
        let popped = next.get(Register::RSP).wrapping_sub(self.get(Register::RSP));
        match self.instruction.flow_control() {
            FlowControl::Next => next.at.ip != self.instruction.next_ip() && next.at.ip != self.at.ip,
            FlowControl::Call | FlowControl::IndirectCall => popped == 0,
            // Lazy binding has pushed two more words.
            FlowControl::UnconditionalBranch | FlowControl::IndirectBranch => matches!(popped, 8 | 24),
            _ => false,
        }
    }

    /// Whether this is a return to such code, which has then gone on to `next`.
    pub fn returns_outside(&self, next: &Self) -> bool {
        match self.instruction.mnemonic() {
            M::Ret => next.get(Register::RSP) != self.get(Register::RSP).wrapping_add(8),
            // At the syscall level, the code that ends a signal handler has steps too.
            M::Syscall => self.get(Register::RAX) == relive_sys::linux::syscall::number::RT_SIGRETURN as u64,
            _ => false,
        }
    }

    /// The part of `slot` that the instruction writes.
    pub fn written(&self, slot: Slot) -> Option<Slot> {
        if slot.is_memory() {
            return self.accesses().iter().filter(|it| it.writes).find_map(|it| it.slot.overlap(slot));
        }
        if self.instruction.mnemonic() == M::Vzeroupper || self.is_conditional_move() && !self.condition_holds() {
            return None;
        }
        let mut factory = InstructionInfoFactory::new();
        let used = factory.info(&self.instruction).used_registers().iter().filter(|used| writes(used.access()));
        used.map(|used| Slot::of(used.register())).find_map(|it| it.overlap(slot))
    }

    /// Whether the instruction is a `cmov`.
    pub fn is_conditional_move(&self) -> bool {
        self.instruction.condition_code() != ConditionCode::None && self.instruction.op_count() == 2
    }

    /// Whether the flags meet the condition of the instruction, which must have one.
    pub fn condition_holds(&self) -> bool {
        let [carry, parity, zero, sign, overflow] = [0, 2, 6, 7, 11].map(|bit| self.flags >> bit & 1 != 0);
        let is_less = sign != overflow;
        // In the order of the encoding, in which each condition is followed by its opposite.
        let conditions = [overflow, carry, zero, carry || zero, sign, parity, is_less, is_less || zero];
        let number = self.instruction.condition_code() as usize - ConditionCode::o as usize;
        conditions[number / 2] == number.is_multiple_of(2)
    }

    /// The operands that the instruction reads, without the registers of an address.
    pub fn inputs(&self) -> Vec<Slot> {
        let mut factory = InstructionInfoFactory::new();
        let info = factory.info(&self.instruction);
        let read = (0..self.instruction.op_count()).filter(|&number| reads(info.op_access(number)));
        let mut inputs: Vec<Slot> = read.filter_map(|number| self.operand(number)).collect();
        inputs.dedup();
        inputs
    }

    /// Whether the instruction, which writes the general register of `slot`, makes it from nothing but its earlier value.
    pub fn adjusts(&self, slot: Slot) -> bool {
        let is_same = |input: Slot| input.register == slot.register && input.start == slot.start;
        slot.register.is_gpr64() && matches!(self.source(slot), Source::One(input) if is_same(input))
    }

    /// Whether the instruction adds or subtracts. With a single input it counts.
    pub fn adds(&self) -> bool {
        matches!(self.instruction.mnemonic(), M::Add | M::Sub | M::Inc | M::Dec | M::Lea)
    }

    /// The operand to which the instruction adds only a carry and a constant, as code without branches counts.
    pub fn carried(&self) -> Option<Slot> {
        let has_constant = self.instruction.try_immediate(1).is_ok();
        self.operand(0).filter(|_| has_constant && matches!(self.instruction.mnemonic(), M::Adc | M::Sbb))
    }

    /// Whether this is `or` with -1 or `and` with 0, which compilers use in rare code because a move is longer.
    fn sets_all_bits_alike(&self) -> bool {
        let wanted = if self.instruction.mnemonic() == M::Or { u64::MAX } else { 0 };
        self.instruction.try_immediate(1).is_ok_and(|bits| bits == wanted)
    }

    /// What the instruction makes `slot` from. It must write all of `slot`.
    pub fn source(&self, slot: Slot) -> Source {
        let instruction = &self.instruction;
        let [first, second] = [0, 1].map(|number| self.operand(number));
        let is_first = first.is_some_and(|first| first.register == slot.register);
        let offset = slot.start.wrapping_sub(if is_first { first } else { second }.map_or(0, |it| it.start));
        let copy =
            |from: Option<Slot>| from.and_then(|it| it.part(offset, slot.size)).map_or(Source::Constant, Source::One);
        let stack = self.get(Register::RSP);
        let inputs = match instruction.mnemonic() {
            // The address of a local variable needs no explanation.
            _ if slot.register == Register::RSP => Vec::new(),
            M::Call => Vec::new(),
            M::Or | M::And if self.sets_all_bits_alike() => Vec::new(),
            M::Push => {
                Vec::from_iter(first.and_then(|it| it.part(slot.start.wrapping_sub(stack).wrapping_add(8), slot.size)))
            }
            M::Pop => return copy(Some(Slot::memory(stack, 8))),
            M::Leave => return copy(Some(Slot::memory(self.get(Register::RBP), 8))),
            _ if instruction.is_string_instruction() && !is_first => vec![slot],
            M::Stosb | M::Stosw | M::Stosd | M::Stosq => Vec::from_iter(second),
            M::Xchg | M::Xadd | M::Cmpxchg if !is_first => Vec::from_iter(first),
            M::Xchg | M::Cmpxchg | M::Movsb | M::Movsw | M::Movsq => return copy(second),
            M::Lea => {
                let mut registers = vec![instruction.memory_base(), instruction.memory_index()];
                registers.dedup();
                registers.into_iter().filter(|it| it.is_gpr()).map(Slot::of).collect()
            }
            M::Cdqe | M::Cdq => vec![Slot::of(Register::EAX)],
            M::Cwde => vec![Slot::of(Register::AX)],
            M::Cqo => vec![Slot::of(Register::RAX)],
            M::Div | M::Idiv | M::Mul | M::Imul if second.is_none() => {
                [Slot::of(Register::RAX)].into_iter().chain(first).collect()
            }
            _ if instruction.is_vsib() => return Source::Several(Vec::new()),
            _ if let Some(source) = self.moved_lane(offset, slot.size) => return source,
            mnemonic if is_move(mnemonic) && instruction.op_count() == 2 => return copy(second),
            _ if self.is_conditional_move() => return copy(second),
            M::Rdrand | M::Rdseed | M::Fst | M::Fstp | M::Fistp => return Source::Several(Vec::new()),
            _ if !is_first || instruction.rflags_read() != 0 => return Source::Several(Vec::new()),
            _ => self.inputs(),
        };
        match inputs[..] {
            [] => Source::Constant,
            [input] => Source::One(input),
            _ => Source::Several(inputs),
        }
    }
}

fn is_move(mnemonic: M) -> bool {
    const SCALAR: [M; 7] = [M::Mov, M::Movzx, M::Movnti, M::Movd, M::Movq, M::Movss, M::Movsd];
    const SSE: [M; 8] = [M::Movups, M::Movaps, M::Movupd, M::Movapd, M::Movdqu, M::Movdqa, M::Movntdq, M::Movntps];
    const AVX: [M; 7] = [M::Vmovups, M::Vmovaps, M::Vmovupd, M::Vmovapd, M::Vmovdqu, M::Vmovdqa, M::Vmovntdq];
    const AVX_SCALAR: [M; 4] = [M::Vmovd, M::Vmovq, M::Vmovss, M::Vmovsd];
    const AVX512: [M; 6] = [M::Vmovdqu8, M::Vmovdqu16, M::Vmovdqu32, M::Vmovdqu64, M::Vmovdqa32, M::Vmovdqa64];
    [&SCALAR[..], &SSE, &AVX, &AVX_SCALAR, &AVX512].iter().any(|group| group.contains(&mnemonic))
}

#[cfg(test)]
mod tests {
    use super::{Slot, Source, Step};
    use iced_x86::Register::{EAX, RAX, RCX, RDX, XMM0, XMM1};
    use iced_x86::{Decoder, DecoderOptions};

    /// Register number N holds 0x1000 * N, and all flags are clear.
    fn source(code: &[u8], slot: Slot) -> Option<Source> {
        let instruction = Decoder::new(64, code, DecoderOptions::NONE).decode();
        let step =
            Step { instruction, general: std::array::from_fn(|number| 0x1000 * number as u64), ..Step::default() };
        step.written(slot).map(|part| step.source(part))
    }

    #[test]
    fn values_are_followed_byte_by_byte() {
        let [rax, rcx, rdx] = [RAX, RCX, RDX].map(Slot::of);
        let lane = |register, start| Slot { start, size: 8, ..Slot::of(register) };
        let word = |address| Slot::memory(address, 8);
        let one = |slot| Some(Source::One(slot));
        let cases: [(&str, &[u8], Slot, Option<Source>); 22] = [
            ("or eax, -1", b"\x83\xc8\xff", rax, Some(Source::Constant)),
            ("or rax, 1", b"\x48\x83\xc8\x01", rax, one(rax)),
            ("and qword [rcx], 0", b"\x48\x83\x21\x00", word(0x1000), Some(Source::Constant)),
            ("mov rax, [rcx+8]", b"\x48\x8b\x41\x08", rax, one(word(0x1008))),
            ("mov rax, [rcx+8]", b"\x48\x8b\x41\x08", rcx, None),
            ("xor eax, eax", b"\x31\xc0", rax, Some(Source::Constant)),
            ("pxor xmm0, xmm0", b"\x66\x0f\xef\xc0", lane(XMM0, 8), Some(Source::Constant)),
            ("add rax, 8", b"\x48\x83\xc0\x08", rax, one(rax)),
            ("add rax, rdx", b"\x48\x01\xd0", rax, Some(Source::Several(vec![rax, rdx]))),
            ("cmove rax, rdx", b"\x48\x0f\x44\xc2", rax, None),
            ("cmovne rax, rdx", b"\x48\x0f\x45\xc2", rax, one(rdx)),
            ("push rdx", b"\x52", word(0x3FF8), one(rdx)),
            ("rep movsb", b"\xf3\xa4", word(0x7010), one(word(0x6010))),
            ("movups [rcx], xmm0", b"\x0f\x11\x01", word(0x1008), one(lane(XMM0, 8))),
            ("punpcklqdq xmm0, xmm1", b"\x66\x0f\x6c\xc1", lane(XMM0, 8), one(lane(XMM1, 0))),
            ("unpckhpd xmm0, xmm1", b"\x66\x0f\x15\xc1", lane(XMM0, 0), one(lane(XMM0, 8))),
            ("movsd xmm0, xmm1", b"\xf2\x0f\x10\xc1", lane(XMM0, 8), one(lane(XMM0, 8))),
            ("pshufd xmm0, xmm1, 0x4e", b"\x66\x0f\x70\xc1\x4e", lane(XMM0, 0), one(lane(XMM1, 8))),
            ("psrldq xmm0, 8", b"\x66\x0f\x73\xd8\x08", lane(XMM0, 0), one(lane(XMM0, 8))),
            ("vextractf128 xmm0, ymm1, 1", b"\xc4\xe3\x7d\x19\xc8\x01", lane(XMM0, 8), one(lane(XMM1, 24))),
            ("xchg [rcx], rax", b"\x48\x87\x01", rax, one(word(0x1000))),
            ("mov [rcx+4], eax", b"\x89\x41\x04", word(0x1000), one(Slot::of(EAX))),
        ];
        for (text, code, slot, expected) in cases {
            assert_eq!(source(code, slot), expected, "{text}");
        }
    }
}
