//! Reads the size of a block of musl's allocator, which keeps blocks in groups of equal slots.

use relive_dbi::read_own_memory;
use relive_sys::linux::constants::PAGE_U64;

/// The unit of sizes and offsets, and the size of a group's header.
const UNIT: u64 = 16;
/// The size of a slot in each class, in units.
const CLASSES: [u16; 48] = [
    1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 12, 15, 18, 20, 25, 31, 36, 42, 50, 63, 72, 84, 102, 127, 146, 170, 204, 255, 292,
    340, 409, 511, 584, 682, 818, 1023, 1169, 1364, 1637, 2047, 2340, 2730, 3276, 4095, 4680, 5460, 6552, 8191,
];
/// The offset of the bit fields in the description of a group.
const FIELDS: u64 = 32;

fn word(address: u64) -> Option<u64> {
    let mut bytes = [0; 8];
    (read_own_memory(address, &mut bytes) == bytes.len()).then(|| u64::from_le_bytes(bytes))
}

/// Where the slot of `block` ends. That may be any pointer.
pub(super) fn end_of_slot(block: u64) -> Option<u64> {
    let header = word(block.checked_sub(8)?)?;
    let (is_far, index) = (header >> 32 & 0xFF != 0, header >> 40 & 31);
    let offset = if is_far { header & u64::from(u32::MAX) } else { header >> 48 };
    let slots = block.checked_sub(UNIT * offset)?;
    let fields = word(word(slots.checked_sub(UNIT)?)?.checked_add(FIELDS)?)?;
    let (last_index, class, pages) = (fields & 31, fields >> 6 & 63, fields >> 12);
    let stride = match CLASSES.get(class as usize) {
        _ if last_index == 0 && pages != 0 => pages * PAGE_U64 - UNIT,
        units => UNIT * u64::from(*units?),
    };
    // `free` overwrites the index with a larger one.
    (index <= last_index).then(|| slots.saturating_add(stride.saturating_mul(index + 1)))
}
