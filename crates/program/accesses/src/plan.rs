//! Plans the checks of a block, merging and dropping as many as possible.
//!
//! Within a block, a check also covers later accesses through the same address expression, as long as its registers do
//! not change. Accesses within a few dozen bytes of each other form a group with one check at the first of them,
//! provided that no exit lies between them. An access that an earlier check covers needs no check at all.
//!
//! An access may therefore be recorded a few instructions before it happens. That is still in the same segment, because
//! segments end only at calls and traps. If a signal arrives in between, the access is recorded twice. If an
//! instruction in between faults, it may be recorded without happening.
//!
//! A group has separate bitmaps for reads and writes, which start at its lowest byte.

use crate::atomics::Atomicity;
use crate::classify::{MemoryOperand, memory_operands};
use crate::descriptor::Kind;
use crate::layout::ones;
use crate::{Accesses, Sink};
use iced_x86::{Instruction, Mnemonic, OpKind, Register};
use relive_dbi::{DecodedBlock, Flow, Gpr, GprSet, Note, Site};

/// Maximum number of groups that are tracked at a time.
const GROUPS_MAX: usize = 16;
/// Maximum extent of a group: a 64-bit shadow load may start up to 7 bits before the group's first byte.
pub(crate) const GROUP_BYTES: u64 = 57;

/// The plan for the accesses of one instruction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Decision {
    /// Bitmap of the accesses that need no check of their own.
    skipped: u8,
    /// The access, counted from 1, that carries its group's check, or 0.
    leader: u8,
    /// The offset of the group's lowest byte from the leader's address.
    pub(crate) offset: i32,
    pub(crate) read: u64,
    pub(crate) written: u64,
}

impl Decision {
    pub(crate) fn of(note: Note) -> Self {
        let [first, offset, read, written] = note;
        Self { skipped: first as u8, leader: (first >> 8) as u8, offset: offset as i32, read, written }
    }

    fn note(self) -> Note {
        [u64::from(self.skipped) | u64::from(self.leader) << 8, self.offset as u64, self.read, self.written]
    }

    pub(crate) fn skips(&self, number: usize) -> bool {
        self.skipped >> number & 1 != 0
    }

    pub(crate) fn is_led_by(&self, number: usize) -> bool {
        usize::from(self.leader) == number + 1
    }
}

/// An address expression without its displacement.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Expression {
    base: Register,
    index: Register,
    scale: u32,
    of_fs: bool,
}

impl Expression {
    fn of(operand: &MemoryOperand<'_>) -> Self {
        let memory = operand.access.memory();
        Self {
            base: memory.base(),
            index: memory.index(),
            scale: memory.scale(),
            of_fs: memory.segment() == Register::FS,
        }
    }

    fn changes_with(self, changed: GprSet) -> bool {
        [self.base, self.index].into_iter().filter_map(Gpr::containing).any(|register| changed.contains(register))
    }
}

/// Nearby accesses through the same address expression.
#[derive(Clone, Copy)]
struct Group {
    expression: Expression,
    /// The displacement of the group's lowest byte.
    begin: u64,
    read: u64,
    written: u64,
    /// The leader: its instruction index, its access index and its displacement.
    site: (usize, usize, u64),
    /// No exit of the block has followed the leader yet.
    open: bool,
}

impl Group {
    /// Returns the group extended by `bytes` bytes at the displacement `begin`, or `None` if it would become too wide.
    fn with(&self, begin: u64, bytes: u64, writes: bool) -> Option<Self> {
        let lowest = if (begin.wrapping_sub(self.begin) as i64) < 0 { begin } else { self.begin };
        let (ours, theirs) = (self.begin.wrapping_sub(lowest), begin.wrapping_sub(lowest));
        let span = |mask: u64| u64::from(64 - mask.leading_zeros());
        if ours.saturating_add(span(self.read | self.written)).max(theirs.saturating_add(bytes)) > GROUP_BYTES {
            return None;
        }
        let new = ones(bytes as u32) << theirs;
        let (read, written) = if writes { (0, new) } else { (new, 0) };
        let (read, written) = (self.read << ours | read, self.written << ours | written);
        Some(Self { begin: lowest, read: read & !written, written, ..*self })
    }

    /// Adjusts the displacements after `register` was increased by `by`, so that they refer to the same bytes.
    fn follow(&mut self, register: Register, by: u64) {
        let Expression { base, index, scale, .. } = self.expression;
        for times in [(base == register).then_some(1), (index == register).then_some(scale)].into_iter().flatten() {
            let distance = by.wrapping_mul(u64::from(times));
            self.begin = self.begin.wrapping_sub(distance);
            self.site.2 = self.site.2.wrapping_sub(distance);
        }
    }

    fn decision(&self) -> Decision {
        let (_, number, displacement) = self.site;
        let offset = self.begin.wrapping_sub(displacement) as i32;
        Decision { skipped: 0, leader: number as u8 + 1, offset, read: self.read, written: self.written }
    }
}

struct Plan {
    groups: [Option<Group>; GROUPS_MAX],
    next: usize,
    decisions: [Decision; 64],
}

impl Plan {
    fn decide(&mut self, site: usize, number: usize, operand: &MemoryOperand<'_>, bytes: u64) {
        let (expression, begin) = (Expression::of(operand), operand.access.memory().displacement());
        let writes = operand.what.kind == Kind::Write;
        for group in self.groups.iter_mut().flatten().filter(|group| group.expression == expression) {
            let Some(larger) = group.with(begin, bytes, writes) else { continue };
            let covered = (larger.read, larger.written) == (group.read, group.written);
            if covered || group.open {
                *group = larger;
                let leader = &mut self.decisions[group.site.0];
                *leader = Decision { skipped: leader.skipped, ..larger.decision() };
                self.decisions[site].skipped |= 1 << number;
                return;
            }
        }
        // An instruction can lead only one group.
        if self.decisions[site].leader != 0 {
            return;
        }
        let bits = ones(bytes as u32);
        let (read, written) = if writes { (0, bits) } else { (bits, 0) };
        let group = Group { expression, begin, read, written, site: (site, number, begin), open: true };
        let skipped = self.decisions[site].skipped;
        self.decisions[site] = Decision { skipped, ..group.decision() };
        self.groups[self.next % GROUPS_MAX] = Some(group);
        self.next += 1;
    }

    fn forget(&mut self, which: impl Fn(&Group) -> bool) {
        for group in &mut self.groups {
            *group = group.filter(|group| !which(group));
        }
    }

    fn look(&mut self, index: usize, site: &Site<'_>, changed: GprSet, tool: &Accesses<'_, impl Sink>) {
        let atomic = tool.atomic_operand(site);
        for (number, operand) in memory_operands(site).enumerate().take(8) {
            let bytes = operand.plain_bytes().filter(|&bytes| u64::from(bytes) <= GROUP_BYTES);
            if is_constant(&operand, &tool.sink) {
                self.decisions[index].skipped |= 1 << number;
            } else if let Some((_, atomicity)) = atomic {
                // The sink may end the segment here.
                if atomicity != Atomicity::Unknown || operand.what.kind == Kind::Write {
                    self.forget(|_| true);
                }
            } else if let Some(bytes) = bytes.filter(|_| operand.what.kind != Kind::Locked) {
                self.decide(index, number, &operand, u64::from(bytes));
            }
        }
        if let Some((register, by)) = step(site.instruction()) {
            self.groups.iter_mut().flatten().for_each(|group| group.follow(register, by));
        } else {
            self.forget(|group| group.expression.changes_with(changed));
        }
        match site.flow() {
            // An annotation ends the segment.
            _ if site.is_client_request() => self.forget(|_| true),
            Flow::Next => {}
            Flow::Conditional(_) | Flow::Counted(_) => {
                self.groups.iter_mut().flatten().for_each(|group| group.open = false);
            }
            _ => self.forget(|_| true),
        }
    }
}

/// Whether the access reads constant memory at a constant address.
fn is_constant(operand: &MemoryOperand<'_>, sink: &impl Sink) -> bool {
    let Expression { base: Register::None, index: Register::None, of_fs: false, .. } = Expression::of(operand) else {
        return false;
    };
    let start = operand.access.memory().displacement();
    let range = operand.plain_bytes().map(|bytes| start..start.saturating_add(bytes.into()));
    operand.what.kind == Kind::Read && range.is_some_and(|range| sink.is_constant(&range))
}

/// If the instruction's only effect on registers is to add a constant to a 64-bit register, returns the register and
/// the constant.
fn step(instruction: &Instruction) -> Option<(Register, u64)> {
    let register = instruction.op0_register();
    let of_registers = instruction.op0_kind() == OpKind::Register && register.is_gpr64();
    let number = || instruction.try_immediate(1).ok();
    Some(match instruction.mnemonic() {
        Mnemonic::Push => (Register::RSP, instruction.stack_pointer_increment() as i64 as u64),
        Mnemonic::Add if of_registers => (register, number()?),
        Mnemonic::Sub if of_registers => (register, number()?.wrapping_neg()),
        Mnemonic::Inc if of_registers => (register, 1),
        Mnemonic::Dec if of_registers => (register, u64::MAX),
        Mnemonic::Lea if of_registers && instruction.memory_base() == register => {
            let plain = instruction.memory_index() == Register::None && !instruction.is_ip_rel_memory_operand();
            plain.then(|| (register, instruction.memory_displacement64()))?
        }
        _ => return None,
    })
}

/// Plans a block's checks and attaches the decisions to its instructions as notes.
pub(crate) fn survey(block: &mut DecodedBlock<'_>, tool: &Accesses<'_, impl Sink>) {
    let sink = &tool.sink;
    let observes = |ip| sink.observes(ip) && sink.observes_reads(ip);
    let count = block.count();
    let Some(first) = (0..count).find(|&index| observes(block.ip(index))) else { return };
    let mut plan = Plan { groups: [None; GROUPS_MAX], next: 0, decisions: [Decision::default(); 64] };
    for index in first..count {
        if observes(block.ip(index)) {
            block.look(index, |site, changed| plan.look(index, site, changed, tool));
        } else {
            plan.forget(|_| true);
        }
    }
    for (index, decision) in plan.decisions.into_iter().enumerate().take(count) {
        block.note(index, decision.note());
    }
}
