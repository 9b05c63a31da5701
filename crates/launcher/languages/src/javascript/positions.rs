//! Decodes V8's table from bytecode to source text.

/// Reads one number, which has seven bits in a byte.
fn number(bytes: &mut std::slice::Iter<'_, u8>) -> Option<u64> {
    let mut bits = 0u64;
    for shift in (0..64).step_by(7) {
        let byte = bytes.next()?;
        bits |= u64::from(byte & 0x7F) << shift;
        if byte & 0x80 == 0 {
            return Some(bits);
        }
    }
    None
}

/// The offsets in the source of the function's start, and of the bytecode at `offset`.
pub(super) fn find(table: &[u8], offset: Option<u64>) -> Option<[usize; 2]> {
    /// A position has the offset plus one in these bits, after a flag.
    const OFFSET_MASK: i64 = (1 << 30) - 1;
    let bytes = &mut table.iter();
    // The first entry stands for the check of the stack before the first bytecode.
    let (mut code, mut position) = (-1i64, 0i64);
    // Flags fill the low bits of a step: one bit up to V8 13, and two since. The first entry begins no statement, for
    // which the old form sets the lowest bit, and the new form clears it.
    let flag_bits = if table.first()? & 1 == 1 { 1 } else { 2 };
    let mut found: Option<[usize; 2]> = None;
    while let Some((step, change)) = number(bytes).zip(number(bytes)) {
        code = code.checked_add_unsigned(step >> flag_bits)?;
        // A change has its sign in the lowest bit.
        position = position.checked_add((change >> 1).cast_signed() ^ -(change & 1).cast_signed())?;
        if found.is_some() && offset.is_none_or(|offset| code > offset.cast_signed()) {
            break;
        }
        let source = usize::try_from((position >> 1 & OFFSET_MASK) - 1).ok()?;
        found = Some([found.map_or(source, |[start, _]| start), source]);
    }
    found
}

/// The name of the function whose parameters follow `text`, if it has one.
pub(super) fn name_before(text: &[u16]) -> Option<String> {
    const NAME_UNITS_MAX: usize = 80;
    let near = String::from_utf16_lossy(&text[text.len().saturating_sub(NAME_UNITS_MAX)..]);
    let name = near.trim_end().rsplit(|it: char| !it.is_alphanumeric() && !"_$#".contains(it)).next()?;
    (!["", "function", "async", "return"].contains(&name)).then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::find;

    #[test]
    fn a_bytecode_has_the_position_of_the_last_entry_before_it() {
        // The entries are (-1, 10), (0, 20) and (5, 100), in the forms of V8 13 and 14.
        for table in [[1, 44, 2, 40, 11, 0xC0, 2], [2, 44, 7, 40, 22, 0xC0, 2]] {
            let positions = [None, Some(0), Some(4), Some(5), Some(900)].map(|offset| find(&table, offset));
            assert_eq!(positions, [10, 20, 20, 100, 100].map(|it| Some([10, it])));
        }
    }

    #[test]
    fn no_damaged_table_is_a_panic() {
        let mut state = 1u32;
        let mut byte = || {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (state >> 24) as u8 | if state & 0x100 == 0 { 0x80 } else { 0 }
        };
        let tables = (0..2000).map(|length| (0..length % 64).map(|_| byte()).collect::<Vec<u8>>());
        assert!(tables.filter_map(|table| find(&table, Some(u64::MAX >> 1))).count() > 0);
    }
}
