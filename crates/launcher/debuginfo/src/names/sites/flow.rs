//! The control flow of one function, and the instructions in it at which a line begins.
//!
//! A line has many rows in the line table, and a breakpoint at each would count one execution several times. One at the
//! lowest address would miss the copies that the optimiser has made. So a row is a *start* if
//!
//! 1. a path from the function's entry reaches it before any other row of the line, or
//! 2. it is a copy of such a row in an unrolled loop, or
//! 3. it lies in a loop that has no other start.

use crate::code::CodeFile;
use crate::names::values::Spill;
use iced_x86::{Decoder, DecoderOptions, FlowControl, Instruction, Mnemonic, OpKind, Register};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

pub(super) struct Flow {
    entry: u64,
    instructions: BTreeMap<u64, Instruction>,
    /// For each target of a jump, whether one comes from a lower address.
    targets: BTreeMap<u64, bool>,
    /// The instructions that only a jump table or an exception can lead to.
    orphans: Vec<u64>,
}

/// What a row of the line table means for the wanted line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// It has the line, with this column or 0.
    Own(u64),
    /// It begins code of a call that is inlined into the line.
    Inlined,
    /// It begins a statement that precedes the line in its function.
    Earlier,
}

impl Role {
    fn may_begin(self) -> bool {
        matches!(self, Self::Own(_) | Self::Inlined)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Mark {
    pub(super) address: u64,
    pub(super) view: u64,
    pub(super) role: Role,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Start {
    pub(super) mark: Mark,
    /// The line may have run just before, as for the condition of a `for` loop.
    pub(super) is_in_loop: bool,
    /// Another start, which the same execution of the line is certain to pass.
    pub(super) repeats_at: Option<u64>,
}

impl Start {
    pub(super) fn at(mark: Mark) -> Self {
        Self { mark, is_in_loop: false, repeats_at: None }
    }
}

/// How the copies of a line in an unrolled loop are recognised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Copies {
    /// The compiler has made none, or does not show them.
    None,
    /// gcc marks the start of each statement. A copy has the same column, and follows an earlier statement.
    ByStatement,
    /// LLVM mixes the instructions of neighbouring lines. So a copy must also begin with the same kind of instruction,
    /// and the earlier statement must follow a call or a branch.
    ByInstruction,
}

/// How far the last execution of the line has got on a path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Execution {
    Begun,
    MayEnd,
    Over,
}

fn is_jump(instruction: &Instruction) -> bool {
    matches!(instruction.flow_control(), FlowControl::UnconditionalBranch | FlowControl::ConditionalBranch)
}

fn is_spill(instruction: &Instruction) -> bool {
    let stores = instruction.op0_kind() == OpKind::Memory && instruction.op1_kind() == OpKind::Register;
    let is_slot = instruction.memory_base() == Register::RSP && instruction.memory_index() == Register::None;
    let moves = [Mnemonic::Mov, Mnemonic::Movss, Mnemonic::Movsd, Mnemonic::Vmovss, Mnemonic::Vmovsd];
    stores && is_slot && moves.contains(&instruction.mnemonic())
}

/// The indices of the marks at `address`.
fn marks_at(marks: &[Mark], address: u64) -> Range<usize> {
    marks.partition_point(|mark| mark.address < address)..marks.partition_point(|mark| mark.address <= address)
}

impl Flow {
    /// Decodes the function that has these file addresses. The first is its entry.
    pub(super) fn read(file: &CodeFile, ranges: &[Range<u64>]) -> Self {
        let part = |range: &Range<u64>| {
            (range.start, file.bytes(range.start, (range.end - range.start) as usize).unwrap_or_default())
        };
        Self::of(ranges.iter().map(part).collect())
    }

    /// The copies of registers to the stack, from `address` up to the next branch or change of the stack pointer.
    pub(super) fn spills(&self, address: u64) -> Vec<Spill> {
        let is_plain = |it: &&Instruction| {
            it.flow_control() == FlowControl::Next && !it.is_stack_instruction() && it.op0_register() != Register::RSP
        };
        let run = self.instructions.range(address..).map(|(_, instruction)| instruction).take_while(is_plain);
        let spill = |it: &Instruction| Spill { end: it.next_ip(), offset: it.memory_displacement64().cast_signed() };
        run.filter(|it| is_spill(it)).map(spill).collect()
    }

    fn of(parts: Vec<(u64, Vec<u8>)>) -> Self {
        let entry = parts.first().map_or(0, |(start, _)| *start);
        let mut flow = Self { entry, instructions: BTreeMap::new(), targets: BTreeMap::new(), orphans: Vec::new() };
        for (start, bytes) in parts {
            for instruction in Decoder::with_ip(64, &bytes, start, DecoderOptions::NONE) {
                if is_jump(&instruction) {
                    let target = instruction.near_branch_target();
                    *flow.targets.entry(target).or_default() |= instruction.ip() < target;
                }
                flow.instructions.insert(instruction.ip(), instruction);
            }
        }
        let ends = flow.instructions.values().filter(|instruction| !flow.goes_on(instruction));
        let after_ends = ends.map(|instruction| flow.after_padding(instruction.next_ip()));
        flow.orphans = after_ends.filter(|address| !flow.targets.contains_key(address)).collect();
        flow
    }

    fn after_padding(&self, mut address: u64) -> u64 {
        while let Some(padding) = self.instructions.get(&address).filter(|it| it.mnemonic() == Mnemonic::Nop)
            && !self.targets.contains_key(&address)
        {
            address = padding.next_ip();
        }
        address
    }

    /// Whether the next instruction follows this one. A call that is jumped over may never return, as that of a panic, and
    /// the code after it is reached in any case.
    fn goes_on(&self, instruction: &Instruction) -> bool {
        match instruction.flow_control() {
            FlowControl::Call | FlowControl::IndirectCall => {
                self.targets.get(&self.after_padding(instruction.next_ip())) != Some(&true)
            }
            FlowControl::Next | FlowControl::ConditionalBranch | FlowControl::XbeginXabortXend => true,
            _ => false,
        }
    }

    fn successors(&self, address: u64) -> Vec<u64> {
        let Some(instruction) = self.instructions.get(&address) else { return Vec::new() };
        if instruction.is_jmp_near_indirect() && !instruction.is_ip_rel_memory_operand() {
            return self.orphans.clone();
        }
        let next = self.goes_on(instruction).then(|| instruction.next_ip());
        next.into_iter().chain(is_jump(instruction).then(|| instruction.near_branch_target())).collect()
    }

    /// The instructions that can be reached from `roots`, the nearest first. A path ends at one that `is_end`.
    fn reach(&self, roots: &[u64], is_end: &dyn Fn(u64) -> bool) -> Vec<u64> {
        let mut unread: VecDeque<u64> = roots.iter().copied().collect();
        let mut seen = BTreeSet::new();
        let mut reached = Vec::new();
        while let Some(address) = unread.pop_front() {
            if seen.insert(address) {
                reached.push(address);
                unread.extend(if is_end(address) { Vec::new() } else { self.successors(address) });
            }
        }
        reached
    }

    /// The addresses of the `ret` instructions.
    pub(super) fn returns(&self) -> impl Iterator<Item = u64> {
        self.instructions.values().filter(|it| it.flow_control() == FlowControl::Return).map(Instruction::ip)
    }

    /// Whether the function may end with a jump to another one.
    pub(super) fn may_jump_out(&self) -> bool {
        self.targets.keys().any(|target| !self.instructions.contains_key(target))
            || self.instructions.values().any(Instruction::is_jmp_near_indirect)
    }

    pub(super) fn is_nop(&self, address: u64) -> bool {
        self.instructions.get(&address).is_some_and(|instruction| instruction.mnemonic() == Mnemonic::Nop)
    }

    /// Whether a jump of the function leads to `address`.
    pub(super) fn is_target(&self, address: u64) -> bool {
        self.targets.contains_key(&address)
    }

    /// The starts among `marks`, which are in the order of their addresses and views.
    pub(super) fn starts(&self, marks: &[Mark], copies: Copies) -> Vec<Start> {
        let first_at = |address| marks_at(marks, address).find(|&index| marks[index].role.may_begin());
        let first_from = |roots: &[u64]| -> BTreeSet<usize> {
            self.reach(roots, &|address| first_at(address).is_some()).into_iter().filter_map(first_at).collect()
        };
        let mut kept = first_from(&[self.entry]);
        if kept.is_empty() {
            kept = first_from(&self.orphans);
        }
        if kept.is_empty() {
            kept.extend(marks.iter().position(|mark| mark.role.may_begin()));
        }
        if copies != Copies::None {
            self.add_copies(marks, copies, &mut kept);
        }
        let mut starts: Vec<Start> = kept.iter().map(|&index| Start::at(marks[index])).collect();
        let roots: Vec<u64> = starts.iter().map(|start| start.mark.address).collect();
        for start in &mut starts {
            start.repeats_at = self.certain_path(start.mark, marks).into_iter().find(|address| roots.contains(address));
        }
        for address in self.reach(&roots, &|_| false) {
            // Of a loop's step and its condition at one address, the condition has the values of the next round.
            let own = marks[marks_at(marks, address)].iter().rfind(|mark| matches!(mark.role, Role::Own(_)));
            let is_start = |address| starts.iter().any(|start| start.mark.address == address);
            if let Some(&mark) = own
                && !is_start(address)
                && self.reach(&self.successors(address), &is_start).contains(&address)
            {
                starts.push(Start { is_in_loop: true, ..Start::at(mark) });
            }
        }
        starts
    }

    /// The instructions that follow `from` until a branch, or until the line may begin again.
    fn certain_path(&self, from: Mark, marks: &[Mark]) -> Vec<u64> {
        let is_earlier = |address, view| {
            marks[marks_at(marks, address)].iter().any(|it| it.role == Role::Earlier && it.view >= view)
        };
        if is_earlier(from.address, from.view) {
            return Vec::new();
        }
        let is_end = |address| self.successors(address).len() != 1 || address != from.address && is_earlier(address, 0);
        self.reach(&[from.address], &is_end).into_iter().skip(1).filter(|&address| !is_earlier(address, 0)).collect()
    }

    fn add_copies(&self, marks: &[Mark], copies: Copies, kept: &mut BTreeSet<usize>) {
        let kind = |mark: &Mark| self.instructions.get(&mark.address).map(|it| (it.code(), it.op0_register()));
        let originals: Vec<&Mark> = kept.iter().map(|&index| &marks[index]).collect();
        let is_copy = |mark: &Mark| {
            let is_alike =
                |it: &&Mark| it.role == mark.role && (copies == Copies::ByStatement || kind(it) == kind(mark));
            matches!(mark.role, Role::Own(1..)) && originals.iter().any(is_alike)
        };
        let begun = if copies == Copies::ByStatement { Execution::MayEnd } else { Execution::Begun };
        let mut unread: Vec<(u64, Execution)> = originals.iter().map(|mark| (mark.address, begun)).collect();
        let mut seen = BTreeSet::new();
        while let Some((address, mut execution)) = unread.pop() {
            if !seen.insert((address, execution)) {
                continue;
            }
            for index in marks_at(marks, address) {
                if kept.contains(&index) || execution == Execution::Over && is_copy(&marks[index]) {
                    kept.insert(index);
                    execution = begun;
                } else if execution == Execution::MayEnd && marks[index].role == Role::Earlier {
                    execution = Execution::Over;
                }
            }
            if self.instructions.get(&address).is_some_and(|it| it.flow_control() != FlowControl::Next) {
                execution = execution.max(Execution::MayEnd);
            }
            unread.extend(self.successors(address).into_iter().map(|next| (next, execution)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Copies, Flow, Mark, Role};

    /// The instructions have two bytes each. A jump's second byte is its distance.
    const PLAIN: [u8; 2] = [0x31, 0xC0];
    const CALL: [u8; 2] = [0xFF, 0xD0];
    const RET: [u8; 2] = [0xF3, 0xC3];
    const JE: u8 = 0x74;
    const JMP: u8 = 0xEB;

    fn starts(code: &[[u8; 2]], rows: &[u64]) -> Vec<(u64, Option<u64>)> {
        let marks: Vec<Mark> = rows.iter().map(|&address| Mark { address, view: 0, role: Role::Own(1) }).collect();
        let starts = Flow::of(vec![(0, code.concat())]).starts(&marks, Copies::None);
        starts.iter().map(|start| (start.mark.address, start.repeats_at)).collect()
    }

    #[test]
    fn a_copy_that_jumps_to_the_other_one_repeats_there() {
        assert_eq!(starts(&[[JE, 4], PLAIN, RET, PLAIN, [JMP, 0xF8]], &[2, 6]), [(2, None), (6, Some(2))]);
    }

    #[test]
    fn an_earlier_lines_panic_does_not_lead_into_the_middle_of_a_line() {
        assert_eq!(starts(&[[JE, 4], PLAIN, [JMP, 2], CALL, PLAIN, RET], &[2, 8]), [(2, None)]);
    }

    #[test]
    fn a_loop_starts_at_its_condition_but_not_at_its_step() {
        assert_eq!(starts(&[[JMP, 2], PLAIN, PLAIN, [JE, 0xFA], RET], &[0, 2, 4]), [(0, None), (4, None)]);
    }
}
