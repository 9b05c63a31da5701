//! Emits the inline check before an access. The check passes if the shadow bits of all accessed bytes are already set.
//!
//! With `pext`, for an 8-byte read at `[rdi + 8]`:
//!
//! ```text
//! lea a, [rdi + 8]
//! pext b, a, [mask]            the line's index; a write adds 2^31 after this
//!                              and uses another displacement below
//! shrx b, [touched + b*8], a   the bits from the first byte on; zeroes past the line's end
//! cmp bl, -1
//! jne cold_path
//! ```
//!
//! This form serves accesses of up to 16 bytes; those that span two lines are checked again in the cold path. Wider
//! accesses and groups (see `plan`) would often cross a line boundary. Their check indexes the shadow by byte, which
//! yields the bits of at least 57 bytes from any address:
//!
//! ```text
//! pext b, a, [mask]            the offset of the shadow byte
//! mov c, a
//! and c, 7
//! shrx c, [touched + b], c
//! ```
//!
//! The cold path handles two cases itself. It adds bits to a line that already has some. And it logs the first access
//! to a line, if the thread already knows that the line's region has no watched or contested lines. Accesses that cross
//! a line boundary, and all other cases, go to a routine that all blocks share.

use crate::atomics::AtomicAccess;
use crate::classify::MemoryOperand;
use crate::descriptor::{Class, Kind};
use crate::layout::{
    BYTE_MASK, INDEX_MASK, LINE_BITS, PLAIN_COUNT, WRITTEN_BIT, begin, ones, plain_at, span_word, tool, word,
};
use crate::processor::BmiLevel;
use crate::routines::Routine;
use crate::segment::LockedBytes;
use crate::tables::REGION_BITS;
use iced_x86::Register;
use relive_dbi::{Assembler, ColdPath, Condition, EffectiveAddress, Forward, Gpr, Inserter, Operand};

/// The operand for the touched bits of the line whose index is in `index`.
pub(crate) fn line_at(index: Gpr) -> Operand {
    Operand::area_indexed(index, 8, begin(Kind::Read))
}

/// The operand for the written bits of a line, after [`to_written`] has adjusted `index`.
pub(crate) fn written_at(index: Gpr) -> Operand {
    Operand::area_indexed(index, 8, begin(Kind::Write))
}

/// Emits code that converts a line's index for use with [`written_at`].
pub(crate) fn to_written(code: &mut Assembler<'_>, index: Gpr) {
    // `lea` is a single micro-op on every processor, unlike `bts`.
    code.lea_short(index, Operand::at(index, 1 << (WRITTEN_BIT - 3)));
}

/// Emits code that sets `to` to the index of the line that contains the address in `from`. Changes flags.
pub(crate) fn index_of(code: &mut Assembler<'_>, bits: BmiLevel, to: Gpr, from: Gpr) {
    if bits == BmiLevel::Extract {
        return code.extract(to, from, tool(word::MASK));
    }
    code.copy(to, from);
    code.shift_right(to, LINE_BITS as u8);
    code.and_short(to, (INDEX_MASK >> LINE_BITS) as u32);
}

/// Emits code that sets `to` to the offset of the shadow byte for the address in `from`. Changes flags.
pub(crate) fn byte_of(code: &mut Assembler<'_>, bits: BmiLevel, to: Gpr, from: Gpr) {
    if bits == BmiLevel::Extract {
        return code.extract(to, from, tool(word::BYTE_MASK));
    }
    code.copy(to, from);
    code.shift_right(to, 3);
    code.and(to, tool(word::BYTE_MASK));
}

/// The value of the slot `BYTE_MASK` for the given instruction support.
pub(crate) fn byte_mask(bits: BmiLevel) -> u64 {
    if bits == BmiLevel::Extract { BYTE_MASK } else { BYTE_MASK >> 3 }
}

/// A set of bytes that one check covers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CheckedBytes {
    pub(crate) kind: Kind,
    /// Offset of the first byte from the address of the access at which the check is inserted.
    pub(crate) offset: i32,
    pub(crate) span: u64,
    /// The address is a multiple of the number of bytes.
    pub(crate) aligned: bool,
}

impl CheckedBytes {
    /// The number of bytes, if they are contiguous.
    fn bytes(&self) -> Option<u32> {
        let count = self.span.trailing_ones();
        (self.span == ones(count)).then_some(count)
    }

    /// The distance from the first byte to the end of the last.
    fn extent(&self) -> u32 {
        64 - self.span.leading_zeros()
    }

    /// Whether, at `address`, the bits are exactly one or two whole bytes of a line's shadow.
    fn fills_shadow_at(&self, address: u64) -> bool {
        matches!(self.bytes(), Some(bytes @ (8 | 16)) if address.is_multiple_of(u64::from(bytes)))
    }

    /// Whether the access rarely crosses a line boundary.
    fn is_small(&self) -> bool {
        match self.bytes() {
            Some(1 | 2 | 4 | 8) => true,
            Some(16 | 32) => self.aligned,
            _ => false,
        }
    }

    /// Whether the access crosses a line boundary often enough that this must be fast, but rarely enough for the cold
    /// path.
    fn may_cross(&self) -> bool {
        self.bytes() == Some(16) && !self.aligned
    }
}

/// Options that select the form of the checks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CheckOptions {
    /// The available bit-manipulation instructions.
    pub(crate) bits: BmiLevel,
    /// Exact mode: each access is checked separately, and unreported bytes of a watched line do not exempt its other
    /// bytes.
    pub(crate) exact: bool,
}

/// The registers that a check uses.
struct Borrowed {
    /// The address to check. If `lost` is set, the register `address` was reused, and the cold path must recompute it.
    place: EffectiveAddress,
    address: Gpr,
    lost: bool,
    /// Holds the shadow index first, then the shadow bits.
    bits: Gpr,
    /// A temporary for the cold path.
    third: Option<Gpr>,
}

/// Emits a check of `wanted` before the access `operand`.
pub(crate) fn insert(
    how: CheckOptions,
    insert: &mut Inserter<'_, '_>,
    operand: &MemoryOperand<'_>,
    wanted: CheckedBytes,
    atomic: Option<AtomicAccess>,
) {
    let bits = how.bits;
    let place = EffectiveAddress::of(&operand.access, wanted.offset).expect("the address has no vector index");
    let own = place.bare().is_none().then(|| insert.scratch().expect("a scratch register is free"));
    let address = own.or(place.bare()).expect("a register holds the address");
    let checked = wanted.kind != Kind::Locked && bits != BmiLevel::Plain;
    let fixed = place.fixed().filter(|&address| checked && wanted.fills_shadow_at(address));
    if own.is_some() && fixed.is_none() {
        let written = insert.write_address(&place, address);
        assert!(written, "a scratch register is free");
    }
    let bits_register = insert.scratch().expect("a scratch register is free");
    insert.clobber_flags();
    let wide = checked && !wanted.is_small() && !wanted.may_cross();
    // The address register can be reused, because the cold path can recompute the address.
    let lost = (wide || fixed.is_some()) && own.is_some() && !place.is_fs_relative();
    let count = wide.then(|| if lost { address } else { insert.scratch().expect("a scratch register is free") });
    let third = count.or(own).or_else(|| insert.scratch_without_spill());
    let third = third.or_else(|| if checked && wanted.may_cross() { insert.scratch() } else { None });
    let borrowed = Borrowed { place, address, lost, bits: bits_register, third };
    // Every executed access runs this `pext`, which is cheapest with a rip-relative mask.
    let mask = insert.word(if wide { Routine::ByteMask } else { Routine::IndexMask }.number());
    let code = insert.code();
    match bits {
        _ if !checked || fixed.is_some() => {}
        BmiLevel::Extract => code.extract_near(bits_register, address, mask),
        _ if wide => byte_of(code, bits, bits_register, address),
        _ => index_of(code, bits, bits_register, address),
    }
    let condition = match (fixed, count) {
        _ if !checked => {
            // Always take the cold path: rsp is never 0.
            code.test_with(Gpr::RSP, Gpr::RSP);
            Condition::NotEqual
        }
        (Some(address), _) => test_fixed(code, bits_register, address, &wanted),
        (_, Some(count)) => test_wide(code, &borrowed, count, &wanted),
        _ => test_small(code, &borrowed, &wanted),
    };
    insert.cold_path(condition, |path| slow(path, how, &borrowed, &wanted, atomic));
    for register in [Some(bits_register), third, own].into_iter().flatten() {
        insert.give_back(register);
    }
}

/// Emits the test for a constant address, whose shadow bytes are known now. Returns the condition for failure.
fn test_fixed(code: &mut Assembler<'_>, register: Gpr, address: u64, wanted: &CheckedBytes) -> Condition {
    code.constant(register, (address & BYTE_MASK) >> 3 | u64::from(wanted.kind == Kind::Write) << WRITTEN_BIT);
    code.compare_memory_with_ones(Operand::area_at(register, begin(wanted.kind)), wanted.extent() as u8);
    Condition::NotEqual
}

/// Emits the test for a small access, with the line's index in `bits`. Returns the condition for failure.
fn test_small(code: &mut Assembler<'_>, borrowed: &Borrowed, wanted: &CheckedBytes) -> Condition {
    let (address, bits) = (borrowed.address, borrowed.bits);
    let at = if wanted.kind == Kind::Write {
        to_written(code, bits);
        written_at(bits)
    } else {
        line_at(bits)
    };
    code.shifted_right(bits, at, address);
    match wanted.span {
        1 => {
            code.test_register(bits, 1);
            Condition::Equal
        }
        0xFF | 0xFFFF | 0xFFFF_FFFF => {
            code.compare_with_ones(bits, wanted.extent() as u8);
            Condition::NotEqual
        }
        span => {
            code.not(bits);
            code.test_register(bits, span as u32);
            Condition::NotEqual
        }
    }
}

/// Emits the test for any other access, with the shadow byte's offset in `bits` and `count` as a temporary. Returns the
/// condition for failure.
fn test_wide(code: &mut Assembler<'_>, borrowed: &Borrowed, count: Gpr, wanted: &CheckedBytes) -> Condition {
    let (address, shadow) = (borrowed.address, borrowed.bits);
    if wanted.kind == Kind::Write {
        code.set_bit(shadow, WRITTEN_BIT);
    }
    if count != address {
        code.copy(count, address);
    }
    code.and_short(count, 7);
    code.shifted_right(count, Operand::area_at(shadow, begin(wanted.kind)), count);
    match wanted.bytes() {
        Some(bytes @ (8 | 16 | 32)) => code.compare_with_ones(count, bytes as u8),
        _ if wanted.extent() <= 32 => {
            code.not(count);
            code.test_register(count, wanted.span as u32);
        }
        Some(bytes) => {
            code.not(count);
            code.shift_left(count, 64 - bytes as u8);
        }
        None => {
            code.not(count);
            code.constant(shadow, wanted.span);
            code.test_with(count, shadow);
        }
    }
    Condition::NotEqual
}

fn slow(
    path: &mut ColdPath,
    how: CheckOptions,
    borrowed: &Borrowed,
    wanted: &CheckedBytes,
    atomic: Option<AtomicAccess>,
) {
    if borrowed.lost {
        path.write(|code| borrowed.place.write_offset(code, borrowed.address));
    }
    let to_sink = atomic.map(|it| (it, path.write(|code| it.branch(code, how.bits, borrowed.address, borrowed.bits))));
    if let Some(third) = borrowed.third
        && wanted.kind != Kind::Locked
        && how.bits != BmiLevel::Plain
    {
        add_to_line(path, how.bits, borrowed, third, wanted);
    }
    call_routine(path, borrowed.address, borrowed.bits, wanted);
    if let Some((access, branch)) = to_sink {
        path.write(|code| code.bind(branch));
        access.call_sink(path, borrowed.address, borrowed.bits);
    }
}

/// Ends a cold path with the routine for an access at `address`. `temporary` may be the same register.
pub(crate) fn call_routine(path: &mut ColdPath, address: Gpr, temporary: Gpr, wanted: &CheckedBytes) {
    let usual = wanted.bytes().filter(|bytes| bytes.is_power_of_two());
    path.write(|code| {
        code.store(tool(word::ADDRESS), address);
        if wanted.kind == Kind::Locked {
            let bytes = wanted.bytes().expect("a locked access is contiguous") as u8;
            code.constant(temporary, LockedBytes { address: 0, bytes }.key());
            code.store(tool(word::KEY), temporary);
        } else if usual.is_none() {
            code.constant(temporary, wanted.span);
            code.store(tool(word::SPAN), temporary);
        }
    });
    path.routine(Routine::of(wanted.kind, usual).number(), temporary);
}

/// Emits the part of the cold path that sets the shadow bits in the simple cases and returns to the body.
fn add_to_line(path: &mut ColdPath, how: BmiLevel, borrowed: &Borrowed, third: Gpr, wanted: &CheckedBytes) {
    let (address, bits) = (borrowed.address, borrowed.bits);
    // A span that has no constant in the tool's slots needs a register other than the address.
    let word = wanted.bytes().and_then(span_word);
    if word.is_none() && third == address {
        return;
    }
    let shifted = |code: &mut Assembler<'_>| {
        if let Some(word) = word {
            code.shifted_left(third, tool(word), address);
        } else {
            code.constant(third, wanted.span);
            code.shift_left_by(third, address);
        }
    };
    let (first, crosses) = path.write(|code| {
        let crosses = branch_if_crossing(code, bits, address, wanted.extent());
        index_of(code, how, bits, address);
        code.compare_with_zero(line_at(bits));
        let first = code.jump_if(Condition::Equal);
        shifted(code);
        code.or_to(line_at(bits), third);
        if wanted.kind == Kind::Write {
            to_written(code, bits);
            code.or_to(written_at(bits), third);
        }
        (first, crosses)
    });
    path.resume();
    // The address register can serve as a temporary if the address can be recomputed.
    let again = third != address || !borrowed.place.is_fs_relative();
    let mut leave = [crosses, None, None];
    if again
        && wanted.may_cross()
        && let Some(crosses) = leave[0].take()
    {
        leave[0] = Some(path.write(|code| {
            code.bind(crosses);
            byte_of(code, how, bits, address);
            let condition = test_wide(code, borrowed, third, wanted);
            code.jump_if(condition)
        }));
        path.resume();
    }
    path.write(|code| code.bind(first));
    if again {
        let [unknown, full] = path.write(|code| {
            let leave = log_plain(code, borrowed, third);
            index_of(code, how, bits, address);
            shifted(code);
            code.store(line_at(bits), third);
            if wanted.kind == Kind::Write {
                to_written(code, bits);
                code.store(written_at(bits), third);
            }
            leave
        });
        path.resume();
        (leave[1], leave[2]) = (Some(unknown), Some(full));
    }
    path.write(|code| leave.into_iter().flatten().for_each(|branch| code.bind(branch)));
    if again && third == address {
        path.write(|code| borrowed.place.write_offset(code, address));
    }
}

/// Emits a branch that is taken if `extent` bytes from `address` may span two lines. Clobbers `bits`.
fn branch_if_crossing(code: &mut Assembler<'_>, bits: Gpr, address: Gpr, extent: u32) -> Option<Forward> {
    match extent {
        1 => return None,
        2 | 4 | 8 => code.test_register(address, extent - 1),
        _ => {
            code.lea(bits, Operand::at(address, extent as i32 - 1));
            code.exclusive_or(bits, address);
            code.test_register(bits, 64);
        }
    }
    Some(code.jump_if(Condition::NotEqual))
}

/// Emits code that logs the line if its region is known to be plain and the log has room. Otherwise the code takes one
/// of the returned branches, and may have clobbered the address if that is in `third`. Clobbers `bits`, and `third`
/// unless it holds the address.
fn log_plain(code: &mut Assembler<'_>, borrowed: &Borrowed, third: Gpr) -> [Forward; 2] {
    let (address, bits) = (borrowed.address, borrowed.bits);
    code.copy(bits, address);
    code.shift_right(bits, REGION_BITS as u8);
    code.copy(third, bits);
    code.and_short(third, PLAIN_COUNT as u32 - 1);
    code.compare(bits, plain_at(third));
    let unknown = code.jump_if(Condition::NotEqual);
    code.load(third, tool(word::LOG_NEXT));
    code.compare(third, tool(word::LOG_END));
    let full = code.jump_if(Condition::AboveOrEqual);
    let logged = if third == address { bits } else { address };
    if third == address {
        borrowed.place.write_offset(code, bits);
    }
    // Log before setting the bits: if a signal arrives in between, the check runs again.
    code.store(Operand::at(third, 0), logged);
    code.add_to(tool(word::LOG_NEXT), 8);
    prefetch_logged_metadata(code, borrowed, third);
    [unknown, full]
}

/// Emits a prefetch of the sink's metadata for the line that was just logged at `third`, if the log is still short. In
/// a short segment the metadata is needed too soon for a later prefetch; in a long one it would be evicted before its
/// use. Clobbers `bits` if `third` is the address register, which is restored, and `third` otherwise.
fn prefetch_logged_metadata(code: &mut Assembler<'_>, borrowed: &Borrowed, third: Gpr) {
    let (address, bits) = (borrowed.address, borrowed.bits);
    code.compare(third, tool(word::PREFETCH_END));
    let free = if third == address {
        code.copy(address, bits);
        bits
    } else {
        third
    };
    let later = code.jump_if(Condition::AboveOrEqual);
    if free == third {
        code.copy(third, address);
    }
    prefetch_metadata(code, free);
    code.bind(later);
}

/// Emits a prefetch of the sink's metadata for the line at `address`. Clobbers that register.
pub(crate) fn prefetch_metadata(code: &mut Assembler<'_>, address: Gpr) {
    code.and(address, tool(word::METADATA_MASK));
    code.add_from(address, tool(word::METADATA));
    code.prefetch_write(Operand::at(address, 0));
}

/// Emits code that stores the access's address and descriptor in the tool's slots, and requests a clean call to
/// evaluate it.
pub(crate) fn insert_clean_call(insert: &mut Inserter<'_, '_>, operand: &MemoryOperand<'_>, mask: Option<Register>) {
    let register = insert.scratch().expect("a scratch register is free");
    // `xlat` adds only al, not the whole index register.
    let unindexed = operand.access.scattered || operand.what.class == Class::Translate;
    let found = if unindexed {
        insert.address_unindexed(&operand.access, register)
    } else {
        insert.address(&operand.access, register)
    };
    assert!(found, "the address must be computable");
    let packed = operand.what.pack();
    let code = insert.code();
    code.store(tool(word::ADDRESS), register);
    if let Some(mask) = mask {
        byte_signs(code, register, mask);
        code.store(tool(word::SPAN), register);
    }
    code.constant(register, packed);
    code.store(tool(word::WHAT), register);
    insert.clean_call();
}

/// `pmovmskb to, from`.
fn byte_signs(code: &mut Assembler<'_>, to: Gpr, from: Register) {
    if !from.is_mm() {
        code.bytes(&[0x66]);
    }
    let (to, from) = (to.number(), from.number() as u8);
    code.bytes(&[0x40 | to >> 3 << 2 | from >> 3, 0x0F, 0xD7, 0xC0 | (to & 7) << 3 | from & 7]);
}
