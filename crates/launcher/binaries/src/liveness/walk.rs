//! Finds the registers and memory of a snapshot that are live: those that the program can still observe when it
//! continues.
//!
//! The walk follows the code from the snapshot, along both sides of each branch, into calls and out of returns, up to a
//! step limit. A register is live if an instruction uses its value before it is overwritten. A move is not a use,
//! because functions save and restore registers that mean nothing to them, and after an interceptor some hold garbage.
//! So the walk tracks where each value came from, and a register or memory range becomes live when a value from it is
//! used. Addresses are known as long as they derive from the snapshot's registers and memory.
//!
//! The loop counter that distinguishes two hits may be several frames up the stack, and there may be no other
//! difference. So a further walk starts at each caller's return address, with that caller's callee-saved registers, and
//! alternates between the sides of branches. In these walks only those registers can become live, because a callee or
//! another thread may write other memory before it is read.

mod operands;

use super::is_ours;
use super::memory::Memory;
use iced_x86::{Code, FlowControl, Instruction, InstructionInfoFactory, Mnemonic, OpKind, Register, UsedMemory};
use operands::{keeps_half, kernel_flags, number, reads, vector, writes};
use relive_debuginfo::locate::CallerFrame;
use relive_trace::snapshot::{RIP, RSP, Snapshot};
use std::collections::{BTreeSet, VecDeque};

/// The most instructions that the main walk visits.
const STEPS: usize = 1500;
/// The most instructions that each walk from a caller visits.
const CALLER_STEPS: usize = 400;
/// How many instructions a walk from a caller follows one path before it switches to another.
const TURN: usize = 16;
/// The most callers from which a walk starts.
const CALLERS: usize = 16;
/// Vector registers count only within this many instructions: most vector instructions also read unused lanes.
const NEAR: u32 = 48;
/// Maps a register's hardware number to its index in the kernel's signal context.
const INDEX: [usize; 16] = [13, 14, 12, 11, 15, 10, 9, 8, 0, 1, 2, 3, 4, 5, 6, 7];
const STACK: usize = 4;
const RESULT: usize = 0;
/// The callee-saved registers, including the stack pointer.
const SAVED: [usize; 7] = [3, STACK, 5, 12, 13, 14, 15];
/// The hardware numbers of the registers that the unwinder recovers for each caller.
const KEPT: [usize; 6] = [3, 5, 12, 13, 14, 15];
/// The arithmetic status flags: CF, PF, AF, ZF, SF and OF.
const FLAGS: u64 = 0x8D5;

/// The live registers, flags and memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Live {
    general: u32,
    vectors: u32,
    pub(super) flags: u64,
    /// The live memory, as addresses and lengths.
    pub(super) memory: BTreeSet<(u64, u64)>,
}

impl Live {
    /// Returns the live general registers, as indices in the kernel's signal context.
    pub(super) fn registers(&self) -> impl Iterator<Item = usize> + use<> {
        let general = self.general;
        (0..16).filter(move |number| general >> number & 1 != 0).map(|number| INDEX[number])
    }

    /// Marks as dead the registers whose context index satisfies `means_nothing`.
    pub(super) fn forget(&mut self, means_nothing: impl Fn(usize) -> bool) {
        for number in (0..16).filter(|&number| means_nothing(INDEX[number])) {
            self.general &= !(1 << number);
        }
    }

    /// Returns the mask for the runtime: general registers in bits 0 to 15, vector registers above.
    pub(super) fn mask(&self) -> u64 {
        self.registers().fold(u64::from(self.vectors) << 16, |mask, index| mask | 1 << index)
    }
}

/// Where a value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum From {
    /// The value was computed after the snapshot, or its source is live already.
    Nowhere,
    Register(usize),
    Memory(u64, u64),
}

#[derive(Clone, Copy, Debug)]
struct Value {
    known: Option<u64>,
    from: From,
}

const COMPUTED: Value = Value { known: None, from: From::Nowhere };

#[derive(Clone, Debug)]
struct State {
    ip: u64,
    general: [Value; 16],
    vectors: u32,
    flags: u64,
    stored: Vec<(u64, u64, Value)>,
    steps: u32,
}

/// Walks from a snapshot. Returns what is live, and the start addresses of the instructions that the main walk visited.
///
/// `callers` are the callers of the function in which the snapshot was taken.
pub(super) fn from(snapshot: &Snapshot<'_>, memory: &Memory, callers: &[CallerFrame]) -> (Live, BTreeSet<u64>) {
    let register =
        |number: usize| Value { known: Some(snapshot.register(INDEX[number])), from: From::Register(number) };
    let start = State {
        ip: snapshot.register(RIP),
        general: std::array::from_fn(register),
        vectors: 0,
        flags: 0,
        stored: Vec::new(),
        steps: 0,
    };
    let mut walk = Walk {
        snapshot,
        memory,
        live: Live::default(),
        factory: InstructionInfoFactory::new(),
        left: STEPS,
        seen: BTreeSet::new(),
        waiting: VecDeque::from([start]),
        kept: None,
    };
    walk.drain();
    let seen = std::mem::take(&mut walk.seen);
    let outwards = callers.iter().take(CALLERS).take_while(|caller| !is_ours(caller.address));
    for caller in outwards {
        walk.walk_from_caller(caller);
    }
    (walk.live, seen)
}

struct Walk<'a> {
    snapshot: &'a Snapshot<'a>,
    memory: &'a Memory,
    live: Live,
    factory: InstructionInfoFactory,
    left: usize,
    seen: BTreeSet<u64>,
    waiting: VecDeque<State>,
    /// In a walk from a caller: the stack addresses at which its registers are saved.
    kept: Option<Vec<u64>>,
}

impl Walk<'_> {
    fn drain(&mut self) {
        while let Some(state) = self.waiting.pop_front() {
            self.follow(state);
        }
    }

    fn walk_from_caller(&mut self, caller: &CallerFrame) {
        let mut general = [COMPUTED; 16];
        for (number, kept) in KEPT.into_iter().zip(caller.registers) {
            if let Some((value, slot)) = kept {
                let from = slot.map_or(From::Register(number), |slot| From::Memory(slot, 8));
                general[number] = Value { known: Some(value), from };
            }
        }
        general[STACK].known = Some(caller.stack);
        self.kept = Some(caller.registers.iter().flatten().filter_map(|&(_, slot)| slot).collect());
        (self.left, self.seen) = (CALLER_STEPS, BTreeSet::new());
        let (vectors, flags) = (u32::MAX, u64::MAX);
        self.waiting.push_back(State { ip: caller.address, general, vectors, flags, stored: Vec::new(), steps: NEAR });
        self.drain();
    }

    fn follow(&mut self, mut state: State) {
        let out = self.kept.is_some();
        for _ in 0..if out { TURN } else { STEPS } {
            if self.left == 0 || out && is_ours(state.ip) || !self.seen.insert(state.ip) {
                return;
            }
            (self.left, state.steps) = (self.left - 1, state.steps + 1);
            let next = self.memory.instruction(state.ip);
            // A system call starts the next recorded operation, so the path ends there.
            if next.is_invalid() || next.mnemonic() == Mnemonic::Syscall || !self.step(&mut state, &next) {
                return;
            }
        }
        self.waiting.push_back(state);
    }

    /// Applies one instruction to `state`. Returns whether the path continues.
    fn step(&mut self, state: &mut State, instruction: &Instruction) -> bool {
        let moved = self.transfer(state, instruction);
        if !moved {
            self.use_operands(state, instruction);
        }
        match instruction.flow_control() {
            FlowControl::Next => {
                state.ip = instruction.next_ip();
                true
            }
            FlowControl::ConditionalBranch => {
                let mut other = state.clone();
                other.ip = instruction.near_branch_target();
                self.waiting.push_back(other);
                state.ip = instruction.next_ip();
                true
            }
            FlowControl::UnconditionalBranch => {
                state.ip = instruction.near_branch_target();
                true
            }
            FlowControl::IndirectBranch => {
                let to = self.indirect(state, instruction);
                if to.is_none() {
                    // An interpreter's dispatch may jump anywhere, so assume that all callee-saved registers are used.
                    for number in SAVED {
                        self.mark_live(state.general[number]);
                    }
                }
                to.map(|to| state.ip = to).is_some()
            }
            FlowControl::Call | FlowControl::IndirectCall => self.call(state, instruction),
            FlowControl::Return => {
                let Some(to) = self.load(state, state.general[STACK].known, 8).known else {
                    self.mark_live(state.general[RESULT]);
                    return false;
                };
                self.mark_live(state.general[RESULT]);
                state.general[RESULT] = COMPUTED;
                state.move_stack(8 + i64::from(instruction.immediate16()));
                state.ip = to;
                true
            }
            _ => false,
        }
    }

    fn call(&mut self, state: &mut State, instruction: &Instruction) -> bool {
        let back = instruction.next_ip();
        let mut returned = state.clone();
        for number in (0..16).filter(|number| !SAVED.contains(number)) {
            returned.general[number] = COMPUTED;
        }
        returned.steps = NEAR;
        (returned.ip, returned.vectors, returned.flags) = (back, u32::MAX, u64::MAX);
        if self.kept.is_some() {
            *state = returned;
            return true;
        }
        self.waiting.push_back(returned);
        let to = match instruction.op0_kind() {
            OpKind::NearBranch64 => Some(instruction.near_branch64()),
            _ => self.indirect(state, instruction),
        };
        let Some(to) = to else { return false };
        state.steps = NEAR;
        state.move_stack(-8);
        state.store(state.general[STACK].known, 8, Value { known: Some(back), from: From::Nowhere });
        state.ip = to;
        true
    }

    /// Returns the target of an indirect jump or call, if it is known.
    fn indirect(&self, state: &State, instruction: &Instruction) -> Option<u64> {
        match instruction.op0_kind() {
            OpKind::Register => number(instruction.op0_register()).and_then(|n| state.general[n].known),
            OpKind::Memory => {
                let address = state.address(instruction)?;
                let value = self.load(state, Some(address), 8).known;
                // Address tables such as the GOT do not change, so the current memory will do.
                value.or_else(|| instruction.is_ip_rel_memory_operand().then(|| self.memory.word(address)).flatten())
            }
            _ => None,
        }
    }

    /// Handles an instruction that only moves a whole value or adjusts the stack pointer; `false` for others.
    fn transfer(&mut self, state: &mut State, instruction: &Instruction) -> bool {
        let stack = state.general[STACK].known;
        match instruction.code() {
            Code::Mov_r64_rm64 | Code::Mov_rm64_r64 => {}
            Code::Push_r64 => {
                let value = number(instruction.op0_register()).map_or(COMPUTED, |n| state.general[n]);
                state.move_stack(-8);
                state.store(state.general[STACK].known, 8, value);
                return true;
            }
            Code::Pop_r64 => {
                let value = self.load(state, stack, 8);
                state.move_stack(8);
                state.set(instruction.op0_register(), value);
                return true;
            }
            Code::Add_rm64_imm8 | Code::Add_rm64_imm32 | Code::Sub_rm64_imm8 | Code::Sub_rm64_imm32
                if instruction.op0_kind() == OpKind::Register && instruction.op0_register() == Register::RSP =>
            {
                let by = instruction.immediate(1) as i64;
                state.move_stack(if instruction.mnemonic() == Mnemonic::Add { by } else { -by });
                state.flags |= FLAGS;
                return true;
            }
            Code::Lea_r64_m if instruction.op0_register() == Register::RSP => {
                let known = state.address(instruction);
                self.take_base(state, instruction);
                state.general[STACK] = Value { known, from: From::Nowhere };
                return true;
            }
            Code::Leaveq => {
                let frame = state.general[5];
                self.mark_live(frame);
                state.general[STACK] = Value { known: frame.known, from: From::Nowhere };
                let value = self.load(state, frame.known, 8);
                state.move_stack(8);
                state.general[5] = value;
                return true;
            }
            _ => return false,
        }
        let value = match instruction.op1_kind() {
            OpKind::Memory => {
                self.take_base(state, instruction);
                self.load(state, state.address(instruction), 8)
            }
            _ => number(instruction.op1_register()).map_or(COMPUTED, |n| state.general[n]),
        };
        if instruction.op0_kind() == OpKind::Memory {
            self.take_base(state, instruction);
            state.store(state.address(instruction), 8, value);
        } else {
            state.set(instruction.op0_register(), value);
        }
        true
    }

    fn take_base(&mut self, state: &mut State, instruction: &Instruction) {
        for register in [instruction.memory_base(), instruction.memory_index()] {
            if let Some(number) = number(register) {
                self.mark_live(state.general[number]);
            }
        }
    }

    /// Handles any other instruction: its inputs are used, and its outputs are newly computed values.
    fn use_operands(&mut self, state: &mut State, instruction: &Instruction) {
        let info = self.factory.info(instruction).clone();
        for used in info.used_registers() {
            let reads = reads(used.access());
            if let Some(number) = number(used.register()) {
                let whole = state.general[number];
                if reads && number != STACK {
                    self.mark_live(whole);
                }
            } else if let Some(vector) = vector(used.register())
                && reads
                && !(keeps_half(instruction.mnemonic()) && used.register() == instruction.op0_register())
                // Variadic functions save unused vector registers. The halves that `vzeroupper` keeps are not a use.
                && !matches!(instruction.mnemonic(), Mnemonic::Movaps | Mnemonic::Vzeroupper)
                && state.steps < NEAR
                && state.vectors >> vector & 1 == 0
            {
                self.live.vectors |= 1 << vector;
            }
        }
        for used in info.used_memory().iter().filter(|used| reads(used.access())) {
            let length = used.memory_size().size() as u64;
            if (1..=64).contains(&length) {
                let value = self.load(state, state.address_of(used), length);
                self.mark_live(value);
            }
        }
        let read = u64::from(instruction.rflags_read());
        self.live.flags |= kernel_flags(read) & !state.flags;
        state.flags |= kernel_flags(u64::from(instruction.rflags_modified()));
        let by = i64::from(instruction.stack_pointer_increment());
        let calls =
            matches!(instruction.flow_control(), FlowControl::Call | FlowControl::IndirectCall | FlowControl::Return);
        for used in info.used_memory().iter().filter(|used| writes(used.access()) && !calls) {
            state.store(state.address_of(used), used.memory_size().size() as u64, COMPUTED);
        }
        let computed = simple(state, instruction);
        for used in info.used_registers().iter().filter(|used| writes(used.access()) && !calls) {
            if let Some(number) = number(used.register()) {
                if number != STACK {
                    state.general[number] = COMPUTED;
                } else if by != 0 {
                    state.move_stack(by);
                } else {
                    state.general[STACK] = COMPUTED;
                }
            } else if let Some(vector) = vector(used.register())
                && instruction.mnemonic() != Mnemonic::Vzeroupper
            {
                state.vectors |= 1 << vector;
            }
        }
        if let Some((number, known)) = computed {
            state.general[number].known = Some(known);
        }
    }

    /// Marks the source of `value` as live.
    fn mark_live(&mut self, value: Value) {
        match value.from {
            From::Nowhere | From::Register(STACK) => {}
            From::Register(number) => self.live.general |= 1 << number,
            From::Memory(address, length) => {
                if self.kept.as_ref().is_none_or(|kept| length == 8 && kept.contains(&address)) {
                    self.live.memory.insert((address, length));
                }
            }
        }
    }

    /// Whether `address` belongs to the frame of a function called after the snapshot, so that a callee which the walk
    /// does not follow may have written it. Only a leaf function keeps data below the snapshot's stack pointer.
    fn is_new(&self, state: &State, address: u64) -> bool {
        const FARTHEST: u64 = 1 << 20;
        let stack = self.snapshot.register(RSP);
        let below = stack.wrapping_sub(address).wrapping_sub(1) < FARTHEST;
        below && state.general[STACK].known != Some(stack)
    }

    fn load(&self, state: &State, address: Option<u64>, length: u64) -> Value {
        let Some(address) = address else { return COMPUTED };
        for &(at, size, value) in state.stored.iter().rev() {
            if at == address && size == length {
                return value;
            }
            if at < address.saturating_add(length) && address < at.saturating_add(size) {
                return COMPUTED;
            }
        }
        if self.is_new(state, address) {
            return COMPUTED;
        }
        let from = From::Memory(address, length);
        let offset = self.snapshot.offset_of(address, length);
        let known = if length == 8 { offset.and_then(|offset| self.snapshot.bytes(offset, 8)) } else { None };
        Value { known, from }
    }
}

impl State {
    fn move_stack(&mut self, by: i64) {
        let stack = &mut self.general[STACK];
        *stack = Value { known: stack.known.map(|at| at.wrapping_add_signed(by)), from: From::Nowhere };
    }

    fn store(&mut self, address: Option<u64>, length: u64, value: Value) {
        const KEPT: usize = 64;
        if let Some(address) = address
            && self.stored.len() < KEPT
        {
            self.stored.push((address, length, value));
        }
    }

    fn set(&mut self, register: Register, value: Value) {
        if let Some(number) = number(register) {
            self.general[number] = value;
        }
    }

    fn address(&self, instruction: &Instruction) -> Option<u64> {
        let operand = (0..instruction.op_count()).find(|&i| instruction.op_kind(i) == OpKind::Memory)?;
        instruction.virtual_address(operand, 0, |register, _, _| self.value(register))
    }

    fn address_of(&self, used: &UsedMemory) -> Option<u64> {
        used.virtual_address(0, |register, _, _| self.value(register))
    }

    fn value(&self, register: Register) -> Option<u64> {
        match register {
            Register::CS | Register::DS | Register::ES | Register::SS => Some(0),
            _ => number(register).and_then(|n| self.general[n].known),
        }
    }
}

/// Evaluates simple instructions that compute addresses. Returns the destination register and its value.
fn simple(state: &State, instruction: &Instruction) -> Option<(usize, u64)> {
    let OpKind::Register = instruction.op0_kind() else { return None };
    let to = number(instruction.op0_register())?;
    let known = match instruction.code() {
        Code::Lea_r64_m => state.address(instruction)?,
        Code::Mov_r64_imm64 | Code::Mov_rm64_imm32 | Code::Mov_r32_imm32 => instruction.immediate(1),
        Code::Add_rm64_imm8 | Code::Add_rm64_imm32 => state.general[to].known?.wrapping_add(instruction.immediate(1)),
        Code::Sub_rm64_imm8 | Code::Sub_rm64_imm32 => state.general[to].known?.wrapping_sub(instruction.immediate(1)),
        _ => return None,
    };
    Some((to, known))
}

#[cfg(test)]
mod tests;
