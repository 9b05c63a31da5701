//! Reads `co_linetable`, whose format `InternalDocs/code_objects.md` of `CPython` describes.

/// The kinds of an entry that change the line: by up to two, or by a signed number. One kind has no line.
const NEXT_LINES: std::ops::RangeInclusive<u8> = 10..=12;
const WITH_NUMBER: std::ops::RangeInclusive<u8> = 13..=14;
const NO_LINE: u8 = 15;

/// Six bits in each byte, and the sign in the lowest bit of all.
fn signed(bytes: &[u8]) -> i64 {
    let length = bytes.iter().take(6).position(|byte| byte & 64 == 0).map_or(0, |last| last + 1);
    let value = bytes[..length].iter().rfold(0, |value, byte| value << 6 | i64::from(byte & 63));
    if value & 1 == 0 { value >> 1 } else { -(value >> 1) }
}

/// The line of the code unit with this `index`.
pub(super) fn line_of(table: &[u8], first_line: u32, index: u64) -> Option<u32> {
    let mut line = i64::from(first_line);
    let mut end = 0;
    // Only the first byte of an entry has its highest bit set.
    for entry in table.chunk_by(|_, next| next & 128 == 0) {
        let kind = entry[0] >> 3 & 15;
        if NEXT_LINES.contains(&kind) {
            line += i64::from(kind - NEXT_LINES.start());
        } else if WITH_NUMBER.contains(&kind) {
            line += signed(&entry[1..]);
        }
        end += u64::from(entry[0] & 7) + 1;
        if index < end {
            return if kind == NO_LINE { None } else { line.try_into().ok() };
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::line_of;

    #[test]
    fn each_kind_of_entry_moves_the_line() {
        let table = [0x80, 0, 0xd9, 4, 9, 0xe8, 0x48, 3, 0xf8, 0xf0, 7, 0, 1, 1];
        let lines: Vec<_> = (0..7).map(|index| line_of(&table, 10, index)).collect();
        assert_eq!(lines, [Some(10), Some(11), Some(11), Some(111), None, Some(108), None]);
    }

    #[test]
    fn no_table_of_three_bytes_has_more_than_its_units() {
        for seed in (0..1u32 << 24).step_by(251) {
            assert_eq!(line_of(&seed.to_le_bytes()[..3], 0, 24), None);
        }
    }
}
