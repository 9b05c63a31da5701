//! The data-flow analysis that finds the type that each register points to, at each instruction of a function.
//!
//! It is a standard forward analysis (Kildall 1973) that revisits blocks until nothing changes. Where paths join, it
//! keeps what any path knows. A register that is used after the join has the same type on every path, and a call that
//! never returns appears to fall through with unknown registers.

use super::function::{Function, Slot, number};
use super::{Accessed, Found, Pointer, Target};
use iced_x86::{ConditionCode, FlowControl, Instruction, InstructionInfoFactory, Mnemonic, OpAccess, OpKind, Register};
use relive_patch::atomics::Access;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The known pointers at one instruction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct State {
    /// What registers point to.
    registers: [Option<Pointer>; 16],
    /// What spilled words on the stack point to.
    spilled: BTreeMap<Slot, Pointer>,
    /// A bit for each register that has another type on another path, or was computed from such a register.
    disputed: u32,
}

impl State {
    /// Merges the state of another path into this one. Returns whether anything was added.
    fn meet(&mut self, other: &Self) -> bool {
        let mut is_more = false;
        let mut disputed = self.disputed | other.disputed;
        for (register, (own, other)) in self.registers.iter_mut().zip(other.registers).enumerate() {
            is_more |= own.is_none() && other.is_some();
            if own.zip(other).is_some_and(|(own, other)| own.of != other.of) {
                disputed |= 1 << register;
            }
            *own = own.or(other);
        }
        is_more |= disputed != self.disputed;
        self.disputed = disputed;
        for (slot, pointer) in &other.spilled {
            is_more |= !self.spilled.contains_key(slot);
            self.spilled.entry(*slot).or_insert(*pointer);
        }
        is_more
    }

    fn is_disputed(&self, register: Register) -> bool {
        number(register).is_some_and(|register| self.disputed >> register & 1 != 0)
    }
}

/// The callee-saved registers: rbx, rsp, rbp, r12 to r15.
const CALLEE_SAVED: [usize; 7] = [3, 4, 5, 12, 13, 14, 15];

/// The analysis of one function.
pub(super) struct Flow<'f, 't, 'c> {
    function: &'f Function<'t, 'c>,
    /// The state at the start of each block, by the index of its first instruction; `None` if no path to it is known.
    blocks: BTreeMap<usize, Option<State>>,
    /// Blocks that no direct jump targets: the function's entry, and the possible targets of indirect jumps.
    indirect: Vec<usize>,
    usage: RefCell<InstructionInfoFactory>,
}

impl<'f, 't, 'c> Flow<'f, 't, 'c> {
    pub(super) fn new(function: &'f Function<'t, 'c>) -> Self {
        let instructions = &function.instructions;
        let mut blocks = BTreeMap::new();
        let mut indirect: BTreeSet<usize> = (0..instructions.len().min(1)).collect();
        for (index, instruction) in instructions.iter().enumerate() {
            if matches!(instruction.flow_control(), FlowControl::Next | FlowControl::Call | FlowControl::IndirectCall) {
                continue;
            }
            blocks
                .extend(target(instruction).and_then(|target| find(instructions, target)).map(|leader| (leader, None)));
            if index + 1 < instructions.len() {
                blocks.insert(index + 1, None);
                indirect.extend((!falls_through(instruction)).then_some(index + 1));
            }
        }
        for instruction in instructions {
            if let Some(leader) = target(instruction).and_then(|target| find(instructions, target)) {
                indirect.remove(&leader);
            }
        }
        blocks.extend(indirect.iter().map(|leader| (*leader, Some(State::default()))));
        Self {
            function,
            blocks,
            indirect: indirect.into_iter().collect(),
            usage: RefCell::new(InstructionInfoFactory::new()),
        }
    }

    /// Runs the analysis to its fixed point.
    pub(super) fn follow(&mut self) {
        let mut pending: BTreeSet<usize> = self.indirect.iter().copied().collect();
        while let Some(block) = pending.pop_first() {
            let state = self.blocks[&block].clone().unwrap_or_default();
            let (next, state) = self.block(block, state, &mut |_, _| {});
            let known = next.into_iter().filter(|next| self.meet(*next, &state));
            pending.extend(known);
        }
    }

    /// Adds the function's accesses to `found`.
    pub(super) fn collect_accesses(&self, found: &mut Found) {
        self.each(&mut |instruction, state| self.collect_access(instruction, state, found));
    }

    /// Adds the target of each instruction's memory operand to `targets`.
    pub(super) fn collect_targets(&self, targets: &mut HashMap<u64, Option<Target>>) {
        self.each(&mut |instruction, state| {
            let target = if has_memory(instruction) { self.operand_target(instruction, state).0 } else { None };
            let is_disputed = state.is_disputed(instruction.memory_base());
            targets.entry(instruction.ip()).or_insert(target.map(|pointer| Target { pointer, is_disputed }));
        });
    }

    /// Calls `visit` with each instruction and the state before it.
    fn each(&self, visit: &mut dyn FnMut(&Instruction, &State)) {
        for (block, state) in &self.blocks {
            self.block(*block, state.clone().unwrap_or_default(), visit);
        }
    }

    /// Merges a predecessor's state into the start of `block`. Returns whether anything was added.
    fn meet(&mut self, block: usize, state: &State) -> bool {
        match self.blocks.get_mut(&block) {
            Some(Some(before)) => before.meet(state),
            Some(none) => {
                *none = Some(state.clone());
                true
            }
            None => false,
        }
    }

    /// Steps through a block. Returns its successors and the state at its end.
    fn block(
        &self,
        first: usize,
        mut state: State,
        visit: &mut dyn FnMut(&Instruction, &State),
    ) -> (Vec<usize>, State) {
        let instructions = &self.function.instructions;
        let end = self.blocks.range(first + 1..).next().map_or(instructions.len(), |(next, _)| *next);
        for instruction in &instructions[first..end] {
            self.function.each_value(instruction.ip(), |register, pointer| {
                if *state.registers[register].get_or_insert(pointer) == pointer {
                    state.disputed &= !(1 << register);
                }
            });
            visit(instruction, &state);
            state = self.after(instruction, state);
        }
        let last = &instructions[end - 1];
        let mut next: Vec<usize> = match last.flow_control() {
            FlowControl::IndirectBranch => self.indirect.clone(),
            _ => target(last).and_then(|target| find(instructions, target)).into_iter().collect(),
        };
        next.extend((falls_through(last) && end < instructions.len()).then_some(end));
        (next, state)
    }

    fn collect_access(&self, instruction: &Instruction, state: &State, found: &mut Found) {
        if !has_memory(instruction) || instruction.mnemonic() == Mnemonic::Lea {
            return;
        }
        let code = self.function.code_at(instruction.ip());
        let accessed = self.accessed(instruction, state);
        if Access::atomic_rmw_at(code).is_some() {
            found.add(instruction.ip(), accessed, true);
        } else if Access::at(code).is_some() {
            found.add(instruction.ip(), accessed, false);
        }
    }

    fn accessed(&self, instruction: &Instruction, state: &State) -> Accessed {
        let (pointer, own) = self.operand_target(instruction, state);
        self.function.accessed(pointer, address(instruction), instruction.memory_size().size(), own)
    }

    /// The target of the memory operand, and whether it is a stack variable whose address is never taken.
    fn operand_target(&self, instruction: &Instruction, state: &State) -> (Option<Pointer>, bool) {
        if let Some(address) = address(instruction) {
            return (self.function.fixed(address), false);
        }
        let distance = instruction.memory_displacement64() as i64;
        let [base, index] = [instruction.memory_base(), instruction.memory_index()].map(number);
        if let Some((start, pointer)) = base.and_then(|base| self.function.slot(instruction.ip(), base, distance)) {
            return (Some(pointer), !self.function.has_escaped(start));
        }
        let register = base.filter(|base| state.registers[*base].is_some());
        let register = register.or_else(|| index.filter(|_| instruction.memory_index_scale() == 1));
        let pointer = register.and_then(|register| self.pointed(instruction.ip(), register, distance, state));
        // An indexed array at a fixed address.
        let array = || if base.is_none() { self.function.fixed(distance as u64) } else { None };
        (pointer.or_else(array), false)
    }

    /// The target at `distance` from where a register points. A negative offset means an earlier element of an array,
    /// unless the debug information has a variable there: compilers often advance a pointer and then index backwards.
    fn pointed(&self, at: u64, register: usize, distance: i64, state: &State) -> Option<Pointer> {
        let typing = self.function.typing;
        let known = state.registers[register]?.moved(distance, typing);
        let mut found = (known.at >= 0).then_some(known);
        self.function.each_value(at, |other, pointer| {
            let moved = pointer.moved(distance, typing);
            if other == register && found.is_none() && moved.at >= 0 {
                found = Some(moved);
            }
        });
        found.or_else(|| Some(known.wrapped(typing)))
    }

    /// The state after an instruction.
    fn after(&self, instruction: &Instruction, mut state: State) -> State {
        let result = match instruction.op0_kind() {
            OpKind::Register => {
                number(instruction.op0_register()).filter(|to| *to != STACK).zip(self.result(instruction, &state))
            }
            _ => None,
        };
        let sources = [instruction.op1_register(), instruction.memory_base()];
        let updates = matches!(instruction.mnemonic(), Mnemonic::Add | Mnemonic::Sub);
        let is_disputed = sources.into_iter().any(|it| state.is_disputed(it))
            || updates && state.is_disputed(instruction.op0_register());
        spill(instruction, &mut state);
        let mut usage = self.usage.borrow_mut();
        for used in usage.info(instruction).used_registers() {
            let writes = !matches!(used.access(), OpAccess::Read | OpAccess::CondRead | OpAccess::None);
            if let Some(register) = number(used.register().full_register()).filter(|_| writes) {
                state.registers[register] = None;
                state.disputed &= !(1 << register);
                // A call restores the stack pointer, so spilled words stay valid.
                if !matches!(instruction.flow_control(), FlowControl::Call | FlowControl::IndirectCall) {
                    state.spilled.retain(|(base, _), _| *base != register);
                }
            }
        }
        if matches!(instruction.flow_control(), FlowControl::Call | FlowControl::IndirectCall) {
            let kept = |register: usize| state.registers[register].filter(|_| CALLEE_SAVED.contains(&register));
            state.registers = std::array::from_fn(kept);
        }
        if let Some((to, pointer)) = result {
            state.registers[to] = Some(pointer);
            state.disputed |= u32::from(is_disputed) << to;
        }
        state
    }

    /// The pointer that an instruction writes to its first operand, a register, if it is known.
    fn result(&self, instruction: &Instruction, state: &State) -> Option<Pointer> {
        let of = |operand: u32| number(instruction.op_register(operand)).and_then(|register| state.registers[register]);
        let moved = |pointer: Pointer, by| Some(pointer.moved(by, self.function.typing));
        let is_register = instruction.op_count() > 1 && instruction.op1_kind() == OpKind::Register;
        match instruction.mnemonic() {
            Mnemonic::Mov if is_register => of(1),
            Mnemonic::Mov if instruction.op1_kind() == OpKind::Memory => {
                let (pointer, _) = self.operand_target(instruction, state);
                let leaf = pointer.map(|pointer| pointer.leaf(self.function.typing, instruction.memory_size().size()));
                let loaded = || address(instruction).and_then(|slot| self.function.loaded(slot));
                let kept = || spilled(instruction).and_then(|slot| state.spilled.get(&slot)).copied();
                leaf.and_then(|leaf| leaf.to).map(|of| Pointer { of, at: 0 }).or_else(loaded).or_else(kept)
            }
            Mnemonic::Mov => self.function.fixed(instruction.try_immediate(1).ok()?),
            Mnemonic::Lea => self.operand_target(instruction, state).0,
            Mnemonic::Add if is_register => of(0).or_else(|| of(1)),
            Mnemonic::Add => moved(of(0)?, instruction.try_immediate(1).ok()? as i64),
            Mnemonic::Sub if !is_register => moved(of(0)?, (instruction.try_immediate(1).ok()? as i64).wrapping_neg()),
            _ if is_register && instruction.op0_kind() == OpKind::Register => match instruction.condition_code() {
                ConditionCode::None => None,
                _ => of(0).filter(|one| of(1) == Some(*one)),
            },
            _ => None,
        }
    }
}

/// Updates the spilled words for an instruction that stores to the stack.
fn spill(instruction: &Instruction, state: &mut State) {
    let Some(slot) = spilled(instruction).filter(|_| instruction.op0_kind() == OpKind::Memory) else { return };
    let stored = match instruction.mnemonic() {
        Mnemonic::Mov if instruction.op1_kind() == OpKind::Register => {
            number(instruction.op1_register()).and_then(|register| state.registers[register])
        }
        Mnemonic::Cmp | Mnemonic::Test => return,
        _ => None,
    };
    match stored {
        Some(pointer) => state.spilled.insert(slot, pointer),
        None => state.spilled.remove(&slot),
    };
}

/// The stack word that an instruction's memory operand refers to.
fn spilled(instruction: &Instruction) -> Option<Slot> {
    let base = number(instruction.memory_base()).filter(|base| matches!(*base, STACK | FRAME));
    let is_word = has_memory(instruction) && instruction.memory_index() == Register::None;
    base.filter(|_| is_word).map(|base| (base, instruction.memory_displacement64() as i64))
}

const FRAME: usize = 5;
const STACK: usize = 4;

fn has_memory(instruction: &Instruction) -> bool {
    instruction.op_kinds().any(|kind| kind == OpKind::Memory)
}

/// The address of an absolute or `rip`-relative memory operand.
fn address(instruction: &Instruction) -> Option<u64> {
    let (base, index) = (instruction.memory_base(), instruction.memory_index());
    let is_bare = matches!(base, Register::RIP | Register::None) && index == Register::None;
    let is_own = matches!(instruction.segment_prefix(), Register::FS | Register::GS);
    (is_bare && !is_own && has_memory(instruction)).then(|| instruction.memory_displacement64())
}

fn target(instruction: &Instruction) -> Option<u64> {
    let is_jump =
        matches!(instruction.flow_control(), FlowControl::UnconditionalBranch | FlowControl::ConditionalBranch);
    is_jump.then(|| instruction.near_branch_target())
}

/// Whether execution can fall through to the next instruction.
fn falls_through(instruction: &Instruction) -> bool {
    !matches!(
        instruction.flow_control(),
        FlowControl::UnconditionalBranch | FlowControl::IndirectBranch | FlowControl::Return | FlowControl::Exception
    )
}

fn find(instructions: &[Instruction], at: u64) -> Option<usize> {
    instructions.binary_search_by_key(&at, Instruction::ip).ok()
}
