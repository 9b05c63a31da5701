//! The shared routines that handle failed checks.
//!
//! There is one routine for each power-of-two size of read and of write, one each for reads and writes of other sizes,
//! two for atomic instructions, two for tracked calls, and one for `rep stos`. The block passes the address in one of
//! the tool's slots.

pub(crate) mod rep_stos;

use crate::calls::FLOATING;
use crate::check::{CheckOptions, index_of, line_at, prefetch_metadata, to_written, written_at};
use crate::descriptor::{Class, Descriptor, Kind};
use crate::layout::{BYTE_MASK, INDEX_MASK, LINE_BITS, PLAIN_COUNT, RECENT, plain_at, span_word, tool, word};
use crate::processor::BmiLevel;
use crate::tables::{FILTER_BITS, REGION_BITS, SOME_CONTESTED, SOME_WATCHED};
use relive_dbi::{Assembler, Condition, Forward, Gpr, Operand, RoutineWriter};

/// The number of power-of-two sizes with their own routines: 1 to 64 bytes.
const SIZES: usize = 7;

/// Identifies a routine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Routine {
    /// For an access of 2^n bytes.
    Usual(Kind, usize),
    /// For the bytes in the slot `SPAN`.
    Other(Kind),
    Locked,
    /// A tracked function returns.
    Returned,
    /// A tracked call starts while another is still open.
    Abandoned,
    /// For `rep stos`.
    RepStos,
    /// Not code, but the `pext` masks for a line's shadow word and for a shadow byte.
    IndexMask,
    ByteMask,
    /// For an access that may synchronise.
    Atomic,
}

impl Routine {
    /// Returns the routine for an access. `usual` is its size, if that is a power of two.
    pub(crate) fn of(kind: Kind, usual: Option<u32>) -> Self {
        match (kind, usual) {
            (Kind::Locked, _) => Self::Locked,
            (_, Some(bytes)) => Self::Usual(kind, bytes.trailing_zeros() as usize),
            (_, None) => Self::Other(kind),
        }
    }

    /// The routine's number, in the order in which [`write()`] emits them.
    pub(crate) fn number(self) -> usize {
        match self {
            Self::Usual(kind, size) => kind as usize * SIZES + size,
            Self::Other(kind) => 2 * SIZES + kind as usize,
            Self::Locked => 2 * SIZES + 2,
            Self::Returned => 2 * SIZES + 3,
            Self::Abandoned => 2 * SIZES + 4,
            Self::RepStos => 2 * SIZES + 5,
            Self::IndexMask => 2 * SIZES + 6,
            Self::ByteMask => 2 * SIZES + 7,
            Self::Atomic => 2 * SIZES + 8,
        }
    }
}

/// Emits all routines. In exact mode (`how.exact`), some bytes of a watched line may pass while others are still
/// reported.
pub(crate) fn write(w: &mut RoutineWriter<'_, '_>, how: CheckOptions) {
    for kind in [Kind::Read, Kind::Write] {
        for size in 0..SIZES {
            usual(w, how, kind, Some(size));
        }
    }
    for kind in [Kind::Read, Kind::Write] {
        usual(w, how, kind, None);
    }
    locked(w);
    returned(w, how);
    abandoned(w);
    rep_stos::write(w, how);
    for (routine, mask) in [(Routine::IndexMask, INDEX_MASK), (Routine::ByteMask, BYTE_MASK)] {
        assert_eq!(w.word(mask), routine.number(), "routines are written in the order of their numbers");
    }
    assert_eq!(w.begin(0), Routine::Atomic.number(), "routines are written in the order of their numbers");
    w.leave_saving_sse();
}

const ADDRESS: Gpr = Gpr::RAX;
/// The bits of the access within its line. This is rcx because shifts without BMI2 take their count in cl.
const MASK: Gpr = Gpr::RCX;
const INDEX: Gpr = Gpr::RDX;
const TEMPORARY: Gpr = Gpr::RSI;
const OTHER: Gpr = Gpr::RDI;

/// Emits a routine that records an access to one line or two.
fn usual(w: &mut RoutineWriter<'_, '_>, how: CheckOptions, kind: Kind, size: Option<usize>) {
    let number = w.begin(5);
    debug_assert_eq!(number, size.map_or(Routine::Other(kind), |size| Routine::Usual(kind, size)).number());
    let span = tool(size.and_then(|size| span_word(1 << size)).unwrap_or(word::SPAN));
    let code = w.code();
    code.load(ADDRESS, tool(word::ADDRESS));
    shift_left(code, how.bits, span);
    let mut leaves = [const { None }; 6];
    let (first, second) = leaves.split_at_mut(3);
    mark(code, how, kind, first);
    if size != Some(0) {
        // The bits past the end of the line, shifted to the start of the next line.
        code.copy(TEMPORARY, ADDRESS);
        code.negate(TEMPORARY);
        let aligned = bits_in_next_line(code, how.bits, span);
        mark(code, how, kind, second);
        for forward in aligned {
            code.bind(forward);
        }
    }
    w.back();
    leave(
        w,
        leaves,
        Descriptor::new(size.map_or(Class::Span, |_| Class::Plain), kind, size.map_or(1, |size| 1 << size)),
    );
}

/// Sets [`MASK`] to the span, shifted to the address's position in its line.
fn shift_left(code: &mut Assembler<'_>, bits: BmiLevel, span: Operand) {
    if bits == BmiLevel::Plain {
        code.copy(MASK, ADDRESS);
        code.load(TEMPORARY, span);
        // shl rsi, cl
        code.bytes(&[0x48, 0xD3, 0xE6]);
        code.copy(MASK, TEMPORARY);
    } else {
        code.shifted_left(MASK, span, ADDRESS);
    }
}

/// Sets [`MASK`] to the part of the span past the end of the line, and moves [`ADDRESS`] into the next line. The
/// returned branches are taken if there is no such part.
fn bits_in_next_line(code: &mut Assembler<'_>, bits: BmiLevel, span: Operand) -> [Forward; 2] {
    // If the address starts a line, all bits are in that line. A shift by 64 would act as a shift by 0.
    code.test_register(ADDRESS, 63);
    let aligned = code.jump_if(Condition::Equal);
    if bits == BmiLevel::Plain {
        code.copy(MASK, TEMPORARY);
        code.load(TEMPORARY, span);
        // shr rsi, cl
        code.bytes(&[0x48, 0xD3, 0xEE]);
        code.copy(MASK, TEMPORARY);
    } else {
        code.shifted_right(MASK, span, TEMPORARY);
    }
    code.test_with(MASK, MASK);
    let nothing = code.jump_if(Condition::Equal);
    code.lea(ADDRESS, Operand::at(ADDRESS, 64));
    [aligned, nothing]
}

/// Sets the bits [`MASK`] in the line of [`ADDRESS`], and logs the line if it had none. The branches stored in `leaves`
/// are taken if a clean call must do this instead.
fn mark(code: &mut Assembler<'_>, how: CheckOptions, kind: Kind, leaves: &mut [Option<Forward>]) {
    index_of(code, how.bits, INDEX, ADDRESS);
    // The inline check of exact mode has not looked at the bits.
    let has_passed = how.exact.then(|| if_all_set(code, kind));
    // Outside exact mode, a line that already has bits is known to be neither watched nor contested.
    let special = how.exact.then(|| if_special(code));
    code.compare_with_zero(line_at(INDEX));
    let known = code.jump_if(Condition::NotEqual);
    // An access to the upper half faults, and its log entry would pass for one with bytes.
    code.copy(TEMPORARY, ADDRESS);
    code.shift_right(TEMPORARY, 63);
    let wild = code.jump_if(Condition::NotEqual);
    let [watched, contested] = special.unwrap_or_else(|| {
        let branches = if_special(code);
        note_plain(code);
        branches
    });
    code.load(TEMPORARY, tool(word::LOG_NEXT));
    code.compare(TEMPORARY, tool(word::LOG_END));
    let full = code.jump_if(Condition::AboveOrEqual);
    // Log before setting the bits: if a signal arrives in between, the check runs again.
    code.store(Operand::at(TEMPORARY, 0), ADDRESS);
    code.lea(TEMPORARY, Operand::at(TEMPORARY, 8));
    code.store(tool(word::LOG_NEXT), TEMPORARY);
    code.compare(TEMPORARY, tool(word::PREFETCH_END));
    let later = code.jump_if(Condition::AboveOrEqual);
    code.copy(TEMPORARY, ADDRESS);
    prefetch_metadata(code, TEMPORARY);
    code.bind(later);
    code.bind(known);
    code.or_to(line_at(INDEX), MASK);
    if kind == Kind::Write {
        to_written(code, INDEX);
        code.or_to(written_at(INDEX), MASK);
    }
    code.bind(wild);
    if let Some(branch) = has_passed {
        code.bind(branch);
    }
    for (slot, branch) in leaves.iter_mut().zip([watched, contested, full]) {
        *slot = Some(branch);
    }
}

/// Emits a branch that is taken if the bits [`MASK`] are set in the line whose index is in [`INDEX`].
fn if_all_set(code: &mut Assembler<'_>, kind: Kind) -> Forward {
    code.copy(TEMPORARY, INDEX);
    if kind == Kind::Write {
        to_written(code, TEMPORARY);
    }
    code.load(TEMPORARY, if kind == Kind::Write { written_at(TEMPORARY) } else { line_at(TEMPORARY) });
    code.not(TEMPORARY);
    code.test_with(TEMPORARY, MASK);
    code.jump_if(Condition::Equal)
}

/// Emits branches that are taken if the line of [`ADDRESS`], whose index is in [`INDEX`], may be watched or is
/// contested.
fn if_special(code: &mut Assembler<'_>) -> [Forward; 2] {
    code.load(TEMPORARY, tool(word::SPECIAL));
    code.test(Operand::at(TEMPORARY, 0), SOME_CONTESTED | SOME_WATCHED);
    let usual = code.jump_if(Condition::Equal);
    code.test(Operand::at(TEMPORARY, 0), SOME_WATCHED);
    let unwatched = code.jump_if(Condition::Equal);
    code.copy(TEMPORARY, ADDRESS);
    code.shift_right(TEMPORARY, LINE_BITS as u8);
    code.multiply(TEMPORARY, tool(word::SPREAD));
    code.shift_right(TEMPORARY, 64 - FILTER_BITS as u8);
    code.load(OTHER, tool(word::FILTER));
    code.test_bit(Operand::at(OTHER, 0), TEMPORARY);
    let watched = code.jump_if(Condition::Below);
    code.bind(unwatched);
    code.copy(TEMPORARY, INDEX);
    code.shift_right(TEMPORARY, (REGION_BITS - LINE_BITS) as u8);
    code.load(OTHER, tool(word::CONTESTED));
    code.test_bit(Operand::at(OTHER, 0), TEMPORARY);
    let contested = code.jump_if(Condition::Below);
    code.bind(usual);
    [watched, contested]
}

/// Caches the region of [`ADDRESS`] as plain, unless any line is watched. The region is known not to be contested.
fn note_plain(code: &mut Assembler<'_>) {
    code.load(TEMPORARY, tool(word::SPECIAL));
    code.test(Operand::at(TEMPORARY, 0), SOME_WATCHED);
    let watched = code.jump_if(Condition::NotEqual);
    code.copy(TEMPORARY, ADDRESS);
    code.shift_right(TEMPORARY, REGION_BITS as u8);
    code.copy(OTHER, TEMPORARY);
    code.and_short(OTHER, PLAIN_COUNT as u32 - 1);
    code.store(plain_at(OTHER), TEMPORARY);
    code.bind(watched);
}

/// Emits the routine that logs a locked access, unless its key was logged recently. The slot `KEY` holds the access's
/// size.
fn locked(w: &mut RoutineWriter<'_, '_>) {
    let number = w.begin(5);
    debug_assert_eq!(number, Routine::Locked.number());
    let code = w.code();
    code.load(ADDRESS, tool(word::ADDRESS));
    code.load(TEMPORARY, tool(word::SPECIAL));
    code.test(Operand::at(TEMPORARY, 0), SOME_WATCHED);
    let usual = code.jump_if(Condition::Equal);
    // If any line is watched, let a clean call check this one. Locked instructions are slow anyway.
    let special = code.jump();
    code.bind(usual);
    code.load(MASK, tool(word::KEY));
    code.lea(MASK, Operand::indexed(Some(MASK), ADDRESS, 1, 0));
    code.copy(INDEX, ADDRESS);
    code.and_short(INDEX, RECENT as u32 - 1);
    code.load(OTHER, tool(word::RECENT));
    code.lea(OTHER, Operand::indexed(Some(OTHER), INDEX, 8, 0));
    code.compare(MASK, Operand::at(OTHER, 0));
    let known = code.jump_if(Condition::Equal);
    code.load(TEMPORARY, tool(word::LOCKED_NEXT));
    code.compare(TEMPORARY, tool(word::LOCKED_END));
    let full = code.jump_if(Condition::AboveOrEqual);
    code.store(Operand::at(TEMPORARY, 0), MASK);
    code.lea(TEMPORARY, Operand::at(TEMPORARY, 8));
    code.store(tool(word::LOCKED_NEXT), TEMPORARY);
    code.store(Operand::at(OTHER, 0), MASK);
    code.bind(known);
    w.back();
    leave(w, [Some(special), Some(full)], Descriptor::new(Class::Keyed, Kind::Locked, 1));
}

/// Emits the routine for the return of a tracked call. It makes a clean call, which is a light one unless the
/// result is in a vector register.
fn returned(w: &mut RoutineWriter<'_, '_>, how: CheckOptions) {
    let number = w.begin(1);
    debug_assert_eq!(number, Routine::Returned.number());
    let what = Descriptor::new(Class::Returned, Kind::Read, 0);
    let code = w.code();
    // The highest byte of the slot's lower half.
    code.test(Operand::area(relive_dbi::tool_offset(word::FUNCTION) as usize + 3), (FLOATING >> 24) as u8);
    let floating = code.jump_if(Condition::NotEqual);
    code.constant(ADDRESS, what.pack());
    code.store(tool(word::WHAT), ADDRESS);
    if how.exact {
        w.leave_without_vectors();
    } else {
        w.leave_light();
    }
    leave(w, [Some(floating)], what);
}

/// Emits the routine for a tracked call that starts before the previous one has returned.
fn abandoned(w: &mut RoutineWriter<'_, '_>) {
    let number = w.begin(1);
    debug_assert_eq!(number, Routine::Abandoned.number());
    // An unchanged stack pointer means a tail call, which continues the same call.
    w.code().compare(Gpr::RSP, tool(word::RETURNS));
    let is_new = w.code().jump_if(Condition::NotEqual);
    w.back();
    leave(w, [Some(is_new)], Descriptor::new(Class::Abandoned, Kind::Read, 0));
}

/// Binds `branches` to a clean call with the descriptor `what`.
fn leave<const N: usize>(w: &mut RoutineWriter<'_, '_>, branches: [Option<Forward>; N], what: Descriptor) {
    let packed = what.pack();
    let code = w.code();
    branches.into_iter().flatten().for_each(|branch| code.bind(branch));
    code.constant(ADDRESS, packed);
    code.store(tool(word::WHAT), ADDRESS);
    w.leave();
}
