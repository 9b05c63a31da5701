//! Lists the memory accesses of one function, and says what its code alone shows about each.

use super::binary::Code;
use iced_x86::{Decoder, DecoderOptions, Instruction, Mnemonic, OpKind, Register};
use relive_patch::atomics::Access as Patchable;
use std::ops::{Range, RangeInclusive};

/// The widest access that can be atomic.
const ATOMIC_BYTES_MAX: usize = 16;
/// The first bytes of most x87 instructions, of which none is atomic.
const X87_OPCODES: RangeInclusive<u8> = 0xD8..=0xDF;
/// How far `push` may have moved the stack pointer when the address of a variable is taken as an argument.
const PUSHED_BYTES_MAX: i64 = 64;

/// A decoded function.
pub(super) struct Function<'a> {
    code: Code<'a>,
    pub(super) instructions: Vec<Instruction>,
    has_frame_pointer: bool,
}

/// What an instruction accesses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// The function's own frame, at this distance from `rsp` or `rbp`.
    Frame(Register, i64),
    /// The static data at this address.
    Static(u64),
    /// Thread-local storage.
    ThreadLocal,
    /// What a pointer leads to.
    Other,
}

/// An instruction with a memory operand that is narrow enough to be atomic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Access {
    /// The instruction's index in its function, its address, and its offset in the file.
    pub(super) index: usize,
    pub(super) address: u64,
    pub(super) offset: u64,
    pub(super) place: Place,
    /// Whether it is an atomic read-modify-write instruction.
    pub(super) is_locked: bool,
}

/// The variables in a frame whose address the function takes. Only those can be shared with another thread.
pub(super) struct Escapes(Vec<(Register, i64)>);

impl Escapes {
    /// Whether a variable that begins at most `reach` bytes before `distance` from `base` has escaped.
    pub(super) fn reach(&self, base: Register, distance: i64, reach: i64) -> bool {
        let starts = distance.saturating_sub(reach)..=distance;
        self.0.iter().any(|(other, start)| *other == base && starts.contains(start))
    }
}

impl<'a> Function<'a> {
    pub(super) fn decode(code: Code<'a>) -> Self {
        let decoder = Decoder::with_ip(u64::BITS, code.bytes, code.address, DecoderOptions::NONE);
        let mut instructions: Vec<Instruction> = decoder.into_iter().collect();
        if !code.is_listed && instructions.iter().any(Instruction::is_invalid) {
            instructions.clear();
        }
        let mut prologue = instructions.iter().skip_while(|it| it.mnemonic() == Mnemonic::Endbr64);
        let saves = prologue.next().is_some_and(|it| it.mnemonic() == Mnemonic::Push && is_rbp(it));
        let sets = prologue.next().is_some_and(|it| is_rbp(it) && copies_stack_pointer(it));
        Self { code, instructions, has_frame_pointer: saves && sets }
    }

    pub(super) fn address(&self) -> u64 {
        self.code.address
    }

    pub(super) fn range(&self) -> Range<u64> {
        self.code.address..self.code.address + self.code.bytes.len() as u64
    }

    pub(super) fn accesses(&self) -> impl Iterator<Item = Access> {
        (0..self.instructions.len()).filter_map(|index| self.access(index))
    }

    /// The access of the instruction with this index, if it makes one.
    pub(super) fn access(&self, index: usize) -> Option<Access> {
        let instruction = &self.instructions[index];
        let has_operand = instruction.op_kinds().any(|kind| kind == OpKind::Memory);
        if !has_operand || !(1..=ATOMIC_BYTES_MAX).contains(&instruction.memory_size().size()) {
            return None;
        }
        let within = instruction.ip().wrapping_sub(self.code.address);
        let bytes = self.code.bytes.get(within as usize..)?;
        Patchable::at(bytes)?;
        if X87_OPCODES.contains(&bytes[0]) {
            return None;
        }
        let is_locked = Patchable::atomic_rmw_at(bytes).is_some();
        let is_fence = instruction.has_lock_prefix() && !is_locked;
        let offset = self.code.offset + within;
        (!is_fence).then(|| Access {
            index,
            address: instruction.ip(),
            offset,
            place: self.place(instruction),
            is_locked,
        })
    }

    fn place(&self, instruction: &Instruction) -> Place {
        let distance = instruction.memory_displacement64();
        match instruction.memory_base() {
            _ if instruction.segment_prefix() == Register::FS => Place::ThreadLocal,
            Register::RIP => Place::Static(distance),
            Register::None if instruction.memory_index() == Register::None => Place::Static(distance),
            Register::RSP => Place::Frame(Register::RSP, distance as i64),
            Register::RBP if self.has_frame_pointer => Place::Frame(Register::RBP, distance as i64),
            _ => Place::Other,
        }
    }

    pub(super) fn escapes(&self) -> Escapes {
        let mut starts = Vec::new();
        let mut has_frame = false;
        let mut pushes_arguments = false;
        for instruction in &self.instructions {
            match instruction.mnemonic() {
                Mnemonic::Lea if instruction.op0_register() != Register::RSP => {
                    if let Place::Frame(base, distance) = self.place(instruction) {
                        starts.push((base, distance));
                    }
                }
                Mnemonic::Mov
                    if copies_stack_pointer(instruction) && !(self.has_frame_pointer && is_rbp(instruction)) =>
                {
                    starts.push((Register::RSP, 0));
                }
                Mnemonic::Sub if instruction.op0_register() == Register::RSP => has_frame = true,
                Mnemonic::Push => pushes_arguments |= has_frame,
                _ => {}
            }
        }
        if pushes_arguments {
            let moved: Vec<_> = starts.iter().filter(|(base, _)| *base == Register::RSP).copied().collect();
            starts.extend(moved.into_iter().map(|(base, distance)| (base, distance - PUSHED_BYTES_MAX)));
        }
        Escapes(starts)
    }

    /// Whether LLVM may have made this instruction of an atomic load, a store, or a load and a store. It folds an
    /// atomic access into no other instruction.
    pub(super) fn has_atomic_form(&self, access: &Access) -> bool {
        use Mnemonic::{
            Add, And, Dec, Inc, Mov, Movd, Movq, Movsd, Movss, Movsx, Movsxd, Movzx, Neg, Not, Or, Sub, Xor,
        };
        use Mnemonic::{Vmovd, Vmovq, Vmovsd, Vmovss};
        let instruction = &self.instructions[access.index];
        match instruction.mnemonic() {
            Mov | Movzx | Movsx | Movsxd | Movd | Movq | Movss | Movsd | Vmovd | Vmovq | Vmovss | Vmovsd => true,
            Add | Sub | And | Or | Xor | Inc | Dec | Neg | Not => instruction.op0_kind() == OpKind::Memory,
            _ => false,
        }
    }
}

fn is_rbp(instruction: &Instruction) -> bool {
    instruction.op0_register() == Register::RBP
}

fn copies_stack_pointer(instruction: &Instruction) -> bool {
    instruction.mnemonic() == Mnemonic::Mov && instruction.op1_register() == Register::RSP
}

#[cfg(test)]
pub(super) mod tests {
    use super::{Code, Function, Place, Register};

    pub(in super::super) fn function(bytes: &[u8]) -> Function<'_> {
        Function::decode(Code { address: 0x1000, offset: 0, bytes, is_listed: true })
    }

    #[test]
    fn rbp_leads_to_the_frame_only_after_the_prologue() {
        // push rbp; mov rbp, rsp; mov [rbp - 8], rdi; mov eax, [rax]; lock or dword [rsp], 0; lea rax, [rdi]
        let code = b"\x55\x48\x89\xE5\x48\x89\x7D\xF8\x8B\x00\xF0\x83\x0C\x24\x00\x48\x8D\x07";
        let places = |code| function(code).accesses().map(|access| access.place).collect::<Vec<_>>();
        assert_eq!(places(code), [Place::Frame(Register::RBP, -8), Place::Other]);
        assert_eq!(places(&code[4..]), [Place::Other, Place::Other]);
    }

    #[test]
    fn a_variable_escapes_from_its_address_upwards() {
        // sub rsp, 72; lea rdi, [rsp + 16]
        let code = b"\x48\x83\xEC\x48\x48\x8D\x7C\x24\x10";
        let reached = |code: &[u8]| [8, 16, 40, 56].map(|at| function(code).escapes().reach(Register::RSP, at, 32));
        assert_eq!(reached(code), [false, true, true, false]);
        let pushing = function(&[&code[..], b"\x57"].concat()).escapes();
        assert!(pushing.reach(Register::RSP, 8, 64), "the address may have been taken after a push");
    }
}
