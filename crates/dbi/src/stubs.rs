//! The shared stubs at the start of the cache, and the inline lookup sequence of an indirect branch.
//!
//! An indirect branch puts its target in rcx and looks it up in [`crate::lookup`]:
//!
//! ```text
//! branch:  mov gs:[rcx slot], rcx       found:  mov rcx, gs:[rcx slot]
//!          mov rcx, target                      mov r10, gs:[r10 slot]
//!          mov gs:[r10 slot], r10               jmp [r11 + 8]
//!          mov gs:[r11 slot], r11
//!          movzx r11d, cx               entry:  mov r11, gs:[r11 slot]
//!          lea r11d, [r11 + r11]        body:   …
//!          mov r10, table
//!          lea r11, [r10 + r11*8]
//!          mov r10, [r11]
//!          lea rcx, [rcx + r10 + 1]
//!          jrcxz found
//!          jmp miss
//! ```
//!
//! The sequence touches neither the flags nor the stack. Reloading a spilled register adds latency, so it uses
//! registers that are dead at most calls and returns: r10 and r11, and rcx for `jrcxz`. The final jump needs r11, so
//! the target block restores it before its body; direct branches enter after that instruction. The first comparison is
//! inlined at every branch, so that the processor predicts each branch separately.

use crate::arena::Array;
use crate::assembler::{Assembler, Forward, Operand};
use crate::lookup::{OVERFLOW_PROBES, PROBES, SLOT_BYTES};
use crate::register::Gpr;
use crate::routine::{RoutineWriter, Routines};
use crate::spill_area::{Area, Context, EXIT, LEAVE, LOOKUP_R10, LOOKUP_R11, LOOKUP_RCX, TARGET};
use crate::state::{Mark, R10, R11, RCX, State};
use crate::tool::Tool;
use crate::writer::Writer;

/// The exit number of an indirect branch whose target is not in the lookup table.
pub(crate) const INDIRECT: u32 = u32::MAX;

const RCX_WORD: Operand = Operand::area(LOOKUP_RCX);
const R10_WORD: Operand = Operand::area(LOOKUP_R10);
const R11_WORD: Operand = Operand::area(LOOKUP_R11);

/// The addresses of the shared stubs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stubs {
    /// Runs when the first slot belongs to another address.
    pub(crate) miss: u64,
    /// Runs when the slot's block has been flushed.
    pub(crate) stale: u64,
    /// Performs the `ret` of native code that returns into the cache.
    pub(crate) resume: u64,
    /// The address after the last stub.
    pub(crate) end: u64,
    /// The tool's routines, which follow the stubs.
    pub(crate) routines: Routines,
    /// The start address of each stage of the lookup, in ascending order.
    stages: [(u64, Stage); STAGES],
}

const STAGES: usize = 9;

/// Where the target of an indirect branch can be found while a stub runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// r11 points to the target's slot.
    Slot,
    /// r11 is the inverted target.
    Inverted,
    /// r11 is the target.
    R11,
    /// rcx is the target plus r10, plus one.
    Difference,
    /// rcx is the target minus r10.
    Sum,
    /// rcx is the target.
    Rcx,
    /// The target is in the spill area.
    Known,
    /// The target is still on the program's stack.
    Stack,
}

impl Stubs {
    /// Placeholder for a cache whose stubs are not written yet.
    pub(crate) const NONE: Self =
        Self { miss: 0, stale: 0, resume: 0, end: 0, routines: Routines::NONE, stages: [(0, Stage::Slot); STAGES] };

    /// Emits the stubs and the tool's routines. `tables` holds the addresses of the main and overflow lookup tables.
    /// Returns `None` if the code does not fit.
    pub(crate) fn write(
        code: Assembler<'_>,
        marks: &mut Array<Mark>,
        tables: [u64; 2],
        tool: &impl Tool,
    ) -> Option<Self> {
        let [table, overflow] = tables;
        let mut w = Writer::new(code, marks);
        let mut stages = Stages { list: [(0, Stage::Slot); STAGES], count: 0 };
        let stale = w.code.here();
        stages.begin(&w.code, Stage::Slot);
        w.code.load(Gpr::R11, Operand::at(Gpr::R11, 0));
        stages.begin(&w.code, Stage::Inverted);
        w.code.not(Gpr::R11);
        stages.begin(&w.code, Stage::R11);
        w.code.store(Operand::area(TARGET), Gpr::R11);
        stages.begin(&w.code, Stage::Known);
        w.code.load(Gpr::R11, R11_WORD);
        exit_to_dispatcher(&mut w.code);
        let miss = w.code.here();
        miss_stub(&mut w.code, &mut stages, overflow);
        w.code.align(16, 0);
        let resume = w.code.here();
        stages.begin(&w.code, Stage::Stack);
        pop_return_address(&mut w, 0);
        branch(&mut w, table, miss);
        let end = w.code.here();
        let mut of_tool = RoutineWriter::new(&mut w.code);
        tool.routines(&mut of_tool);
        let routines = of_tool.finish();
        let whole = !w.code.is_full() && !w.is_data_full();
        whole.then_some(Self { miss, stale, resume, end, routines, stages: stages.list })
    }

    /// If `context.ip` is in a stub, converts `context` to the program's state: at the branch target, or at the native
    /// `ret` that [`Self::resume`] replaces. Returns whether it was the target, or `None` for any other address.
    pub(crate) fn restore(&self, context: &mut Context, area: &Area, marks: &[Mark]) -> Option<bool> {
        let pc = context.ip;
        if !(self.stale..self.end).contains(&pc) {
            return None;
        }
        let [rcx, r10, r11] = [Gpr::RCX, Gpr::R10, Gpr::R11].map(|r| context.general[usize::from(r.number())]);
        let stage = self.stages.iter().rev().find(|(begin, _)| *begin <= pc).map_or(Stage::Slot, |(_, stage)| *stage);
        let mut state = State::EXACT;
        state.lookup = RCX | R10 | R11;
        context.ip = match stage {
            // SAFETY: r11 points to a slot of the table, which the interrupted code was about to load.
            Stage::Slot => !unsafe { (r11 as *const u64).read_volatile() },
            Stage::Inverted => !r11,
            Stage::R11 => r11,
            Stage::Difference => rcx.wrapping_sub(r10).wrapping_sub(1),
            Stage::Sum => rcx.wrapping_add(r10),
            Stage::Rcx => rcx,
            Stage::Known => area.target,
            Stage::Stack => {
                let offset = pc - self.stale;
                let mark = marks.iter().rev().find(|m| u64::from(m.offset) <= offset);
                state = mark.map_or(State::EXACT, |m| m.state);
                self.resume
            }
        };
        state.restore(context, area);
        Some(stage != Stage::Stack)
    }
}

struct Stages {
    list: [(u64, Stage); STAGES],
    count: usize,
}

impl Stages {
    fn begin(&mut self, code: &Assembler<'_>, stage: Stage) {
        self.list[self.count] = (code.here(), stage);
        self.count += 1;
    }
}

/// Emits the miss stub. It probes the following slots, then the overflow table, and then calls the dispatcher.
fn miss_stub(code: &mut Assembler<'_>, stages: &mut Stages, overflow: u64) {
    stages.begin(code, Stage::Difference);
    code.not(Gpr::R10);
    stages.begin(code, Stage::Sum);
    code.lea(Gpr::RCX, Operand::indexed(Some(Gpr::RCX), Gpr::R10, 1, 0));
    stages.begin(code, Stage::Rcx);
    code.store(Operand::area(TARGET), Gpr::RCX);
    stages.begin(code, Stage::Known);
    code.copy(Gpr::R10, Gpr::RCX);
    let near: [Option<Forward>; PROBES] = probe(code, 1);
    // Skip the overflow table for the address 2^64 - 1, which would match its unused slots.
    code.lea(Gpr::RCX, Operand::at(Gpr::R10, 1));
    let nowhere = code.jump_if_rcx_zero();
    let goes_on = code.jump_short();
    code.bind(nowhere);
    let nowhere = code.jump();
    code.bind(goes_on);
    // Load single bytes, because the program may have enabled alignment checks.
    code.load_byte(Gpr::R11, Operand::area(TARGET + 2));
    code.load_byte(Gpr::RCX, Operand::area(TARGET + 1));
    for _ in 0..2 {
        code.lea(Gpr::R11, Operand::indexed(None, Gpr::R11, 8, 0));
    }
    code.lea(Gpr::R11, Operand::indexed(Some(Gpr::RCX), Gpr::R11, 4, 0));
    for _ in 0..2 {
        code.lea(Gpr::R11, Operand::indexed(None, Gpr::R11, 8, 0));
    }
    code.constant(Gpr::RCX, overflow);
    code.lea(Gpr::R11, Operand::indexed(Some(Gpr::RCX), Gpr::R11, (OVERFLOW_PROBES * SLOT_BYTES / 64) as u8, 0));
    let far: [Option<Forward>; OVERFLOW_PROBES] = probe(code, 0);
    code.bind(nowhere);
    for (register, word) in [(Gpr::RCX, RCX_WORD), (Gpr::R10, R10_WORD), (Gpr::R11, R11_WORD)] {
        code.load(register, word);
    }
    exit_to_dispatcher(code);
    bind_matches(code, near);
    bind_matches(code, far);
}

/// Emits comparisons of the target, in r10, with the slots at r11 from index `first` on. Returns the branch that each
/// slot takes on a match.
fn probe<const N: usize>(code: &mut Assembler<'_>, first: usize) -> [Option<Forward>; N] {
    let mut found: [Option<Forward>; N] = [const { None }; N];
    for (number, found) in found.iter_mut().enumerate().skip(first) {
        code.load(Gpr::RCX, Operand::at(Gpr::R11, (number * SLOT_BYTES) as i32));
        code.lea(Gpr::RCX, Operand::indexed(Some(Gpr::RCX), Gpr::R10, 1, 1));
        let next = code.jump_if_rcx_zero();
        let other = code.jump_short();
        code.bind(next);
        *found = Some(code.jump());
        code.bind(other);
    }
    found
}

/// Binds each branch from [`probe`] to code that jumps to its slot's target.
fn bind_matches<const N: usize>(code: &mut Assembler<'_>, found: [Option<Forward>; N]) {
    for (number, found) in found.into_iter().enumerate() {
        let Some(found) = found else { continue };
        code.bind(found);
        code.lea(Gpr::R11, Operand::at(Gpr::R11, (number * SLOT_BYTES) as i32));
        jump_through_slot(code);
    }
}

/// Emits an exit to the dispatcher. The branch target must be in the spill area.
fn exit_to_dispatcher(code: &mut Assembler<'_>) {
    code.store_immediate(Operand::area(EXIT), INDIRECT);
    code.jump_through(Operand::area(LEAVE));
}

/// Emits a jump to the target of the slot at r11.
fn jump_through_slot(code: &mut Assembler<'_>) {
    code.load(Gpr::RCX, RCX_WORD);
    code.load(Gpr::R10, R10_WORD);
    code.jump_through(Operand::at(Gpr::R11, 8));
}

/// Spills rcx so that it can hold a branch target.
pub(crate) fn free_rcx(w: &mut Writer<'_>) {
    w.code.store(RCX_WORD, Gpr::RCX);
    w.state.lookup = RCX;
    w.mark();
}

/// Pops the return address into rcx, and then `drop` more bytes.
pub(crate) fn pop_return_address(w: &mut Writer<'_>, drop: u16) {
    free_rcx(w);
    w.code.pop(Gpr::RCX);
    w.state.stack -= 8;
    w.mark();
    if drop > 0 {
        w.code.lea(Gpr::RSP, Operand::at(Gpr::RSP, i32::from(drop)));
        w.state.stack -= i32::from(drop);
        w.mark();
    }
}

/// Emits the lookup of, and jump to, the program address in rcx. The program's rcx must already be spilled.
pub(crate) fn branch(w: &mut Writer<'_>, table: u64, miss: u64) {
    w.code.store(R10_WORD, Gpr::R10);
    w.code.store(R11_WORD, Gpr::R11);
    w.state.lookup = RCX | R10 | R11;
    w.mark();
    w.code.low_word(Gpr::R11, Gpr::RCX);
    w.code.lea_short(Gpr::R11, Operand::indexed(Some(Gpr::R11), Gpr::R11, 1, 0));
    w.code.constant(Gpr::R10, table);
    w.code.lea(Gpr::R11, Operand::indexed(Some(Gpr::R10), Gpr::R11, 8, 0));
    w.code.load(Gpr::R10, Operand::at(Gpr::R11, 0));
    w.code.lea(Gpr::RCX, Operand::indexed(Some(Gpr::RCX), Gpr::R10, 1, 1));
    let found = w.code.jump_if_rcx_zero();
    w.code.jump_to(miss);
    w.code.bind(found);
    jump_through_slot(&mut w.code);
}

/// Emits a block's prologue for indirect branches, which restores r11.
pub(crate) fn entry(w: &mut Writer<'_>) {
    (w.state.lookup, w.state.ticks) = (R11, true);
    w.at_instruction(0);
    w.code.load(Gpr::R11, R11_WORD);
    w.state.lookup = 0;
    w.mark();
}
