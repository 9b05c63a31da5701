//! Writes the machine code of one random function: the few fixed instructions that it needs, and random instructions
//! with what makes them safe and repeatable. The module `flow` adds the branches.

use crate::catalogue::{CATALOGUE, decode};
use crate::operands::{Aimed, RAX, RSP, number};
use crate::program::Function;
use crate::random::Random;
use crate::sandbox::Bank;
use iced_x86::{Code, Encoder, EncodingKind, Instruction, InstructionInfoFactory, Mnemonic, OpAccess, Register};

/// The opcodes of `mov r/m, r`, `mov r, r/m` and `xchg`.
pub(crate) const STORE: u8 = 0x89;
pub(crate) const LOAD: u8 = 0x8B;
pub(crate) const EXCHANGE: u8 = 0x87;
/// The flags that a program may set: the arithmetic ones and the direction flag.
const FREE_FLAGS: u64 = 0xCD5;
/// The first words of a bank's variables hold results. The others have one use each.
const RESULTS: u64 = 192;

/// A random value of the flags register.
pub(crate) fn random_flags(random: &mut Random) -> u64 {
    random.word() & FREE_FLAGS | 0x202
}

pub(crate) struct Writer<'a> {
    pub(crate) random: &'a mut Random,
    pub(crate) bank: Bank,
    pub(crate) start: u64,
    pub(crate) bytes: Vec<u8>,
    /// The number of variables that the program has used.
    pub(crate) variables: &'a mut u64,
    /// The functions that this one may call.
    pub(crate) callees: &'a mut [Function],
    /// Whether the function may write the scheduler's suspend word.
    pub(crate) suspends: bool,
    /// How often each call of the function may execute the code that is being written.
    pub(crate) rounds: u64,
    /// How many pieces one call may execute so far, with those of its callees.
    pub(crate) cost: u64,
}

impl Writer<'_> {
    pub(crate) fn here(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    pub(crate) fn put(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// The address of a new variable.
    pub(crate) fn variable(&mut self) -> u64 {
        *self.variables += 1;
        let address = self.bank.variables().start + 8 * (RESULTS + *self.variables);
        assert!(self.bank.variables().contains(&address), "the program has too many variables");
        address
    }

    /// The address of a word that only the comparison of memory reads.
    fn result(&mut self) -> u64 {
        self.bank.variables().start + 8 * self.random.below(RESULTS)
    }

    /// A random general register other than rsp.
    pub(crate) fn register(&mut self) -> u8 {
        (RSP + 1 + self.random.below(15) as u8) % 16
    }

    /// `mov register, value`
    pub(crate) fn set(&mut self, register: u8, value: u64) {
        self.put(&[0x48 | register >> 3, 0xB8 | register & 7]);
        self.put(&value.to_le_bytes());
    }

    /// Writes `head`, the distance to `target` as 32 bits, and `immediate`.
    pub(crate) fn relative(&mut self, head: &[u8], target: u64, immediate: &[u8]) {
        self.put(head);
        let end = self.here() + 4 + immediate.len() as u64;
        self.put(&i32::try_from(target.wrapping_sub(end) as i64).expect("a target in the same bank").to_le_bytes());
        self.put(immediate);
    }

    /// An operation on a register and the word at `address`.
    pub(crate) fn access(&mut self, opcode: u8, register: u8, address: u64) {
        self.relative(&[0x48 | register >> 3 << 2, opcode, (register & 7) << 3 | 5], address, &[]);
    }

    /// Stores `value` at any address. Preserves registers and flags.
    pub(crate) fn store_anywhere(&mut self, address: u64, value: u64) {
        let saved = self.result();
        self.access(STORE, RAX, saved);
        self.set(RAX, value);
        self.put(&[0x48, 0xA3]);
        self.put(&address.to_le_bytes());
        self.access(LOAD, RAX, saved);
    }

    /// Sets the registers that an instruction needs.
    pub(crate) fn prepare(&mut self, aimed: &Aimed) {
        for (register, value) in (0..).zip(aimed.values) {
            if let Some(value) = value {
                self.set(register, value);
            }
        }
    }

    pub(crate) fn put_aimed(&mut self, aimed: &Aimed) {
        self.put(&aimed.bytes_at(self.here()).expect("an operand that is within reach of the bank's start"));
    }

    /// Stores a condition, so that wrong flags leave a trace.
    pub(crate) fn observe_flags(&mut self) {
        let condition = self.random.byte() & 15;
        let result = self.result();
        self.relative(&[0x0F, 0x90 | condition, 5], result, &[]);
    }

    pub(crate) fn random_instruction(&mut self) {
        let form = CATALOGUE.pick(self.random);
        // Some encodings cannot be aimed, such as `push [rsp + 0x12345678]`.
        for _ in 0..8 {
            if let Some(aimed) = Aimed::new(form.vary(self.random), self.bank, self.random) {
                return self.put_safely(&aimed);
            }
        }
    }

    fn put_safely(&mut self, aimed: &Aimed) {
        let instruction = decode(&aimed.bytes_at(self.bank.0).expect("`Aimed::new` has tried that"), self.bank.0);
        let mut factory = InstructionInfoFactory::new();
        let used = factory.info(&instruction).used_registers().iter();
        let changed = used.filter(|used| !matches!(used.access(), OpAccess::Read | OpAccess::CondRead));
        let changed: Vec<u8> = changed.filter_map(|used| number(used.register())).collect();
        let moves_stack = changed.contains(&RSP) || aimed.values[usize::from(RSP)].is_some();
        let stack = moves_stack.then(|| self.variable());
        if let Some(stack) = stack {
            self.access(STORE, RSP, stack);
        }
        self.prepare(aimed);
        self.limit_inputs(&instruction);
        self.put_aimed(aimed);
        self.erase_traces(&instruction, aimed.operand);
        for register in changed {
            if register == RSP || self.random.one_in(3) {
                let result = self.result();
                self.access(STORE, register, result);
            }
        }
        if let Some(stack) = stack {
            self.access(LOAD, RSP, stack);
        }
    }

    /// Bounds the indices of a gather or scatter, and the flags that `popf` loads.
    fn limit_inputs(&mut self, instruction: &Instruction) {
        if instruction.is_vsib() {
            let (code, first) = match instruction.encoding() {
                EncodingKind::EVEX => (Code::EVEX_Vpsrlq_zmm_k1z_zmmm512b64_imm8, Register::ZMM0),
                _ => (Code::VEX_Vpsrlq_ymm_ymm_imm8, Register::YMM0),
            };
            let index = first + instruction.memory_index().number() as u32;
            let mut encoder = Encoder::new(64);
            encoder.encode(&Instruction::with3(code, index, index, 60).unwrap(), 0).unwrap();
            self.put(&encoder.take_buffer());
        }
        if matches!(instruction.mnemonic(), Mnemonic::Popf | Mnemonic::Popfq) {
            // mov qword [rsp], flags
            let flags = random_flags(self.random) as u32;
            self.put(&[0x48, 0xC7, 0x04, 0x24]);
            self.put(&flags.to_le_bytes());
        }
    }

    /// Overwrites what the instruction has stored about the way it runs: the trap flag, the addresses of the last x87
    /// instruction and its operand, and which vector registers the processor knows to be unused.
    fn erase_traces(&mut self, instruction: &Instruction, operand: Option<u64>) {
        use Mnemonic as M;
        let offsets: &[u64] = match (instruction.code(), instruction.mnemonic()) {
            // and word [rsp], !0x100
            (_, M::Pushf | M::Pushfq) => return self.put(&[0x66, 0x81, 0x24, 0x24, 0xFF, 0xFE]),
            (Code::Fnstenv_m14byte | Code::Fnsave_m94byte, _) => &[6],
            (_, M::Fnstenv | M::Fnsave) => &[12, 20],
            (_, M::Fxsave | M::Fxsave64) => &[6, 14, 16],
            (_, M::Xsave | M::Xsave64) => &[6, 14, 16, 512],
            _ => &[],
        };
        for offset in offsets {
            self.store_anywhere(operand.expect("these instructions have a memory operand") + offset, 0);
        }
    }
}
