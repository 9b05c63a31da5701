//! Emits the inline check before a masked vector access. The mask is converted to a bitmap of bytes at run time, which
//! is then checked like the bytes of a group.
//!
//! libc copies and compares small buffers with such instructions, and video codecs gather rows of pixels with masked
//! broadcasts, so a clean call would be too slow.

use crate::check::byte_of;
use crate::classify::MemoryOperand;
use crate::descriptor::{Class, Descriptor, Kind};
use crate::layout::{WRITTEN_BIT, begin, ones, tool, word};
use crate::processor::BmiLevel;
use crate::routines::Routine;
use relive_dbi::{Assembler, Condition, Gpr, Inserter, Operand};

/// The number of bytes whose bits a single shadow load covers at any alignment.
const CHECKED: u8 = 57;

/// Whether this module can check the access inline.
pub(crate) fn supports(what: Descriptor) -> bool {
    match what.class {
        Class::Masked | Class::MaskedBySigns => matches!(what.element, 1 | 2 | 4 | 8) && what.kind != Kind::Locked,
        Class::Broadcast => true,
        _ => false,
    }
}

/// Emits the check.
pub(crate) fn insert(bits: BmiLevel, insert: &mut Inserter<'_, '_>, operand: &MemoryOperand<'_>) {
    let mut scratch = || insert.scratch().expect("a scratch register is free");
    let (address, span, shadow, count) = (scratch(), scratch(), scratch(), scratch());
    // Adding the fs base briefly needs a register.
    insert.give_back(span);
    let found = insert.address(&operand.access, address);
    assert!(found, "the address has no vector index");
    let again = insert.scratch();
    assert_eq!(again, Some(span), "the released register must be lent again");
    insert.clobber_flags();
    let what = operand.what;
    let code = insert.code();
    span_of(code, span, shadow, what);
    let extent = if what.class == Class::Broadcast { what.element } else { what.element * what.lanes };
    if extent > CHECKED {
        code.test_with(span, span);
    } else {
        byte_of(code, bits, shadow, address);
        if what.kind == Kind::Write {
            code.set_bit(shadow, WRITTEN_BIT);
        }
        code.copy(count, address);
        code.and_short(count, 7);
        code.shifted_right(count, Operand::area_at(shadow, begin(what.kind)), count);
        code.not(count);
        code.test_with(count, span);
    }
    insert.cold_path(Condition::NotEqual, |path| {
        path.write(|code| {
            code.store(tool(word::ADDRESS), address);
            code.store(tool(word::SPAN), span);
        });
        path.routine(Routine::Other(what.kind).number(), shadow);
    });
}

/// Emits code that sets `span` to the bitmap of accessed bytes, starting at the address. Changes flags.
fn span_of(code: &mut Assembler<'_>, span: Gpr, other: Gpr, what: Descriptor) {
    match what.class {
        Class::MaskedBySigns => code.from_signs(span, what.register, what.element),
        _ => code.from_mask(span, what.register, what.lanes > 16),
    }
    // The mask may have bits beyond the last element.
    if what.lanes < 64 {
        code.constant(other, ones(what.lanes.into()));
        code.and_with(span, other);
    }
    if what.class == Class::Broadcast {
        code.fill_unless_zero(span);
        code.constant(other, ones(what.element.into()));
        code.and_with(span, other);
    } else if what.element > 1 {
        let which = what.element.trailing_zeros() as usize - 1;
        code.deposit(span, span, tool(word::ELEMENTS + which));
        code.multiply_by(span, ones(what.element.into()) as i32);
    }
}
