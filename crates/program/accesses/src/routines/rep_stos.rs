//! A routine that records the writes of `rep stos` line by line, without leaving the cache.
//!
//! Compilers zero small buffers with that instruction. A clean call, which saves the vector registers, would cost ten
//! times as much as the instruction itself.

use super::{ADDRESS, INDEX, MASK, OTHER, Routine, TEMPORARY, mark};
use crate::check::CheckOptions;
use crate::classify::string;
use crate::descriptor::{Class, Descriptor, Kind};
use crate::layout::{LINE_BITS, ones, span_word, tool, word};
use crate::processor::BmiLevel;
use relive_dbi::{Assembler, Condition, Forward, Gpr, Inserter, Operand, RoutineWriter};

const LINE: i32 = 1 << LINE_BITS;

/// Whether the routine can record this access, so that no clean call is needed.
pub(crate) fn supports(how: CheckOptions, what: Descriptor) -> bool {
    what.class == Class::String && what.operation == string::STORE && how.bits != BmiLevel::Plain && !how.exact
}

/// Emits the call of the routine.
pub(crate) fn insert(insert: &mut Inserter<'_, '_>, what: Descriptor) {
    let register = insert.scratch().expect("a scratch register is free");
    insert.clobber_flags();
    let code = insert.code();
    code.store(tool(word::ADDRESS), Gpr::RDI);
    code.lea(register, Operand::indexed(None, Gpr::RCX, what.element, 0));
    code.store(tool(word::SPAN), register);
    code.constant(register, what.pack());
    code.store(tool(word::WHAT), register);
    // Always take the cold path: rsp is never 0.
    code.test_with(Gpr::RSP, Gpr::RSP);
    insert.cold_path(Condition::NotEqual, |path| path.routine(Routine::RepStos.number(), register));
    insert.give_back(register);
}

/// Emits the routine, which records as many written bytes as the slot `SPAN` says. It falls back to a clean call if the
/// direction flag is set, or if a line is watched or contested.
pub(super) fn write(w: &mut RoutineWriter<'_, '_>, how: CheckOptions) {
    let number = w.begin(5);
    debug_assert_eq!(number, Routine::RepStos.number());
    let mut leaves = [const { None }; 4];
    if how.bits != BmiLevel::Plain && !how.exact {
        let code = w.code();
        leaves[3] = Some(if_downwards(code));
        code.load(ADDRESS, tool(word::ADDRESS));
        code.load(OTHER, tool(word::SPAN));
        code.test_with(OTHER, OTHER);
        let nothing = code.jump_if(Condition::Equal);
        let again = code.here();
        mask_of_line(code);
        mark(code, how, Kind::Write, &mut leaves[..3]);
        let ends = to_next_line(code);
        code.jump_to(again);
        ends.into_iter().chain([nothing]).for_each(|end| code.bind(end));
        w.back();
    }
    let code = w.code();
    leaves.into_iter().flatten().for_each(|leave| code.bind(leave));
    w.leave();
}

/// Emits a branch that is taken if the direction flag is set. Without the stack, only a string instruction reveals that
/// flag, so this runs `lodsb` on the first byte of the spill area.
fn if_downwards(code: &mut Assembler<'_>) -> Forward {
    code.load(TEMPORARY, Operand::area(0));
    // lodsb
    code.bytes(&[0xAC]);
    code.compare(TEMPORARY, Operand::area(0));
    code.jump_if(Condition::Below)
}

/// Sets [`MASK`] to the bits of the remaining bytes that lie in the line of [`ADDRESS`].
fn mask_of_line(code: &mut Assembler<'_>) {
    let all = tool(span_word(LINE as u32).expect("a slot holds 64 set bits"));
    code.shifted_left(MASK, all, ADDRESS);
    code.copy(OTHER, ADDRESS);
    code.and_short(OTHER, ones(LINE_BITS) as u32);
    code.load(TEMPORARY, tool(word::SPAN));
    // The end of the range, relative to the start of the line.
    code.lea(OTHER, Operand::indexed(Some(OTHER), TEMPORARY, 1, 0));
    code.copy(TEMPORARY, OTHER);
    code.shift_right(TEMPORARY, LINE_BITS as u8);
    code.test_with(TEMPORARY, TEMPORARY);
    let to_its_end = code.jump_if(Condition::NotEqual);
    code.negate(OTHER);
    code.shifted_right(TEMPORARY, all, OTHER);
    code.and_with(MASK, TEMPORARY);
    code.bind(to_its_end);
}

/// Advances [`ADDRESS`] to the next line. The returned branches are taken if no bytes remain.
fn to_next_line(code: &mut Assembler<'_>) -> [Forward; 2] {
    code.copy(TEMPORARY, ADDRESS);
    code.and_short(TEMPORARY, ones(LINE_BITS) as u32);
    // Minus the number of bytes from the address to the end of its line.
    code.lea(TEMPORARY, Operand::at(TEMPORARY, -LINE));
    code.load(OTHER, tool(word::SPAN));
    code.lea(OTHER, Operand::indexed(Some(OTHER), TEMPORARY, 1, 0));
    code.store(tool(word::SPAN), OTHER);
    code.negate(TEMPORARY);
    code.lea(ADDRESS, Operand::indexed(Some(ADDRESS), TEMPORARY, 1, 0));
    code.copy(INDEX, OTHER);
    code.shift_right(INDEX, 63);
    code.test_with(INDEX, INDEX);
    let past_end = code.jump_if(Condition::NotEqual);
    code.test_with(OTHER, OTHER);
    [past_end, code.jump_if(Condition::Equal)]
}
