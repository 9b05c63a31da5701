//! Finds the stack variable at an address, given the frame that contains it.
//!
//! Only variables at an offset from the frame base (`DW_OP_fbreg`) are found, and only if that base follows from the
//! canonical frame address. Compilers use this layout for variables whose address is taken, and no others can be shared
//! between threads.

use super::dwarf::{Debug, Entries, Entry};
use super::variables::{self, Variable};

/// How many bytes the frame pointer is below the canonical frame address, in a function that has one.
const FRAME_POINTER_BELOW: u64 = 16;

/// Returns the function's name and the variable at `address`. `pc` is a file address in the function, and `frame`
/// its canonical frame address.
pub(super) fn find(debug: &Debug, pc: u64, frame: u64, address: u64) -> Option<(String, Variable)> {
    let unit = debug.unit_of(pc)?;
    let entries = debug.entries();
    let function = function(&entries.root(unit)?, pc)?;
    let base = frame_base(&function, frame)?;
    let found = search(&entries, &function, pc, base, address)?;
    Some((entries.name(&function)?, found))
}

/// The innermost non-inlined function that contains `pc`.
pub(super) fn function<'a>(root: &Entry<'a>, pc: u64) -> Option<Entry<'a>> {
    let mut cursor = root.unit.entries();
    let mut found = None;
    while let Ok(Some(entry)) = cursor.next_dfs() {
        if entry.tag() == gimli::DW_TAG_subprogram {
            let entry = root.sibling(entry.offset());
            if entry.contains(pc) {
                found = Some(entry);
            }
        }
    }
    found
}

pub(super) fn frame_base(function: &Entry<'_>, frame: u64) -> Option<u64> {
    let expression = function.value(gimli::DW_AT_frame_base)?.exprloc_value()?;
    match expression.operations(function.unit.encoding()).next().ok()?? {
        gimli::Operation::CallFrameCFA => Some(frame),
        gimli::Operation::Register { register: gimli::X86_64::RBP } => frame.checked_sub(FRAME_POINTER_BELOW),
        _ => None,
    }
}

/// The variable that contains `address`, in `within` or in those of its nested blocks and inlined functions that contain
/// `pc`. The variables of the others may have the same slot at another time.
fn search<'a>(entries: &Entries<'a>, within: &Entry<'a>, pc: u64, base: u64, address: u64) -> Option<Variable> {
    let is_active = |scope: &Entry<'a>| scope.contains(pc) || scope.ranges().is_empty();
    within.children().into_iter().find_map(|child| match child.tag()? {
        gimli::DW_TAG_variable | gimli::DW_TAG_formal_parameter => {
            let start = address_of(&child, base)?;
            let mut found = variables::variable(entries, &child, address.checked_sub(start)?)?;
            found.address = start;
            Some(found)
        }
        gimli::DW_TAG_lexical_block | gimli::DW_TAG_inlined_subroutine if is_active(&child) => {
            search(entries, &child, pc, base, address)
        }
        _ => None,
    })
}

fn address_of(variable: &Entry<'_>, base: u64) -> Option<u64> {
    let expression = variable.value(gimli::DW_AT_location)?.exprloc_value()?;
    let mut operations = expression.operations(variable.unit.encoding());
    let gimli::Operation::FrameOffset { offset } = operations.next().ok()?? else { return None };
    operations.next().ok()?.is_none().then(|| base.wrapping_add_signed(offset))
}
