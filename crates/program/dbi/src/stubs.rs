//! The code of an indirect branch, and the shared stubs at the start of the cache.
//!
//! An indirect branch puts its target in rcx, and jumps through a table to a pad (see [`crate::lookup`]):
//!
//! ```text
//! branch:  mov gs:[rcx slot], rcx       pad:  lahf
//!          mov rcx, target                    seto al
//!          mov gs:[rax slot], rax             cmp rcx, address of the block
//!          mov rax, table / 8                 jne the comparison of the next pad
//!          mov ax, cx                         the tick, and then the reloads
//!          jmp [rax * 8]
//! ```
//!
//! Each branch has its own jump, so that the processor predicts it separately, and a hit takes no other branch. The
//! flags stay in rax until a pad matches, whose block knows whether they are still needed.

use crate::arena::Array;
use crate::assembler::{Assembler, Operand};
use crate::register::{Gpr, GprSet};
use crate::routine::{RoutineWriter, Routines};
use crate::spill_area::{Area, Context, EXIT, LEAVE, TARGET};
use crate::state::{Mark, Place, State};
use crate::tool::Tool;
use crate::writer::Writer;

/// The exit numbers of an indirect branch whose target has no pad: in the plain table, and in that of guarded pads.
pub(crate) const INDIRECT: u32 = u32::MAX;
pub(crate) const INDIRECT_GUARDED: u32 = u32::MAX - 6;
/// The offsets in a pad of its comparison, and of the displacement that leads to the next pad.
pub(crate) const PAD_COMPARISON: u64 = 4;
pub(crate) const PAD_LINK: u64 = 16;
/// The size of the code that [`exit_to_dispatcher`] emits.
pub(crate) const EXIT_STUB_BYTES: usize = 20;

/// Something of which the plain table and the table of guarded pads each have one.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PerTable<T> {
    pub(crate) plain: T,
    pub(crate) guarded: T,
}

/// The addresses of the shared stubs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stubs {
    start: u64,
    /// Runs when a chain has no pad for the target.
    pub(crate) miss: PerTable<u64>,
    /// Performs the `ret` of native code that returns into the cache.
    pub(crate) resume: u64,
    /// The address after the last stub.
    end: u64,
    /// The tool's routines, which follow the stubs.
    pub(crate) routines: Routines,
}

impl Stubs {
    /// Emits the stubs and the tool's routines. `table` is the address of the lookup table through which native code
    /// returns. Returns `None` if the code does not fit.
    pub(crate) fn write(code: Assembler<'_>, marks: &mut Array<Mark>, table: u64, tool: &impl Tool) -> Option<Self> {
        let mut w = Writer::new(code, marks);
        let start = w.code.here();
        let miss = PerTable { plain: miss_stub(&mut w, INDIRECT), guarded: miss_stub(&mut w, INDIRECT_GUARDED) };
        w.code.align(16, 0);
        let resume = w.code.here();
        w.state = State::EXACT;
        w.at_instruction(0);
        pop_return_address(&mut w, 0);
        branch(&mut w, table);
        let end = w.code.here();
        let mut of_tool = RoutineWriter::new(&mut w.code);
        tool.routines(&mut of_tool);
        let routines = of_tool.finish();
        let whole = !w.code.is_full() && !w.is_data_full();
        whole.then_some(Self { start, miss, resume, end, routines })
    }

    /// If `context.ip` is in a stub, converts `context` to the program's state: at the branch target, or at the native
    /// `ret` that [`Self::resume`] replaces. Returns whether it was the target, or `None` for any other address.
    pub(crate) fn restore(&self, context: &mut Context, area: &Area, marks: &[Mark]) -> Option<bool> {
        if !(self.start..self.end).contains(&context.ip) {
            return None;
        }
        let offset = context.ip - self.start;
        let state = marks.iter().rev().find(|mark| u64::from(mark.offset) <= offset)?.state;
        state.restore(context, area, self.resume);
        Some(state.ticks)
    }
}

/// Emits the start of a pad, or of the stub that stands for one.
fn land(w: &mut Writer<'_>) {
    let spilled = GprSet::NONE.with(Gpr::RAX).with(Gpr::RCX);
    w.state = State { spilled, place: Place::Rcx, ticks: true, ..State::EXACT };
    w.mark();
    w.move_flags_to_rax();
}

/// Emits the stub at the end of a table's chains, and returns its address.
fn miss_stub(w: &mut Writer<'_>, exit: u32) -> u64 {
    let address = w.code.here();
    land(w);
    w.code.store(Operand::area(TARGET), Gpr::RCX);
    w.state.place = Place::Target;
    w.move_flags_from_rax(true);
    w.unspill(GprSet::ALL, true);
    exit_to_dispatcher(&mut w.code, exit);
    address
}

/// Emits the pad of the code at the program address `address`. It leaves rax and rcx spilled, and the flags in rax.
pub(crate) fn pad(w: &mut Writer<'_>, literals: &mut Assembler<'_>, address: u64) {
    let start = w.code.here();
    land(w);
    if let Ok(short) = i32::try_from(address) {
        // cmp rcx, short
        w.code.bytes(&[0x48, 0x81, 0xF9]);
        w.code.bytes(&short.to_le_bytes());
    } else {
        // cmp rcx, [rip + literal]
        w.code.bytes(&[0x48, 0x3B, 0x0D]);
        w.code.refer_to(literals.literal(address));
    }
    // jne
    w.code.linkable_branch(&[0x0F, 0x85]);
    assert!(w.code.is_full() || w.code.here() == start + PAD_LINK + 4, "all pads must have the same layout");
    w.state.place = Place::Instruction;
    w.at_instruction(0);
}

/// Emits an exit to the dispatcher.
pub(crate) fn exit_to_dispatcher(code: &mut Assembler<'_>, exit: u32) {
    code.store_immediate(Operand::area(EXIT), exit);
    code.jump_through(Operand::area(LEAVE));
}

/// Spills rcx so that it can hold a branch target.
pub(crate) fn free_rcx(w: &mut Writer<'_>) {
    assert!(w.spilled() == GprSet::NONE && w.spill(Gpr::RCX), "an indirect branch must start without spills");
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

/// Emits the jump through `table` to the program address in rcx. The program's rcx must already be spilled.
pub(crate) fn branch(w: &mut Writer<'_>, table: u64) {
    assert!(w.spill(Gpr::RAX), "an indirect branch must start without spills");
    w.code.constant(Gpr::RAX, table / 8);
    // mov ax, cx
    w.code.bytes(&[0x66, 0x89, 0xC8]);
    w.code.jump_through(Operand::indexed(None, Gpr::RAX, 8, 0));
}
