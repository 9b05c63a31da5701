//! Tests that each kind of row reports exactly the expected bytes.

use super::super::exists;
use super::super::table::{ROWS, UNMODELLED_ALIASES};
use super::{Kind, ReturnedCall, TrackedCall};
use crate::access_tool::calls::fixture::Text;
use core::ops::Range;

/// Accesses, as offsets from the start of the test memory.
type Touched = Vec<(Kind, Range<u64>)>;

/// The accesses reported for a call with these arguments and this result. Values from [`Text::START`] on are addresses.
fn accesses_in(memory: &Text, name: &str, arguments: &[u64], result: u64) -> Touched {
    let row = ROWS.iter().find(|row| row.names.iter().any(|known| known.to_str() == Ok(name))).unwrap();
    assert!(arguments.len() <= 6);
    let mut all = [0; 6];
    all[..arguments.len()].copy_from_slice(arguments);
    let call = TrackedCall { number: 0, arguments: all, list: [0; 2], result, stack: 0 };
    let mut touched = Vec::new();
    let mut touch = |range: Range<u64>, kind| touched.push((kind, range.start - Text::START..range.end - Text::START));
    let mut done = ReturnedCall { call: &call, unit: row.unit, memory, touch: &mut touch };
    if done.succeeded(row.success) {
        row.effects.iter().for_each(|&effect| assert_eq!(done.log_effect(effect), Ok(()), "{name}"));
    }
    touched
}

/// Like `accesses_in`, for memory that holds `text` with its spaces replaced by zeros.
fn accesses(text: &str, name: &str, arguments: &[u64], result: u64) -> Touched {
    accesses_in(&Text(text.bytes().map(|byte| if byte == b' ' { 0 } else { byte }).collect()), name, arguments, result)
}

fn read(range: Range<u64>) -> (Kind, Range<u64>) {
    (Kind::Read, range)
}

fn written(range: Range<u64>) -> (Kind, Range<u64>) {
    (Kind::Write, range)
}

/// The address of the byte at this offset.
fn at(byte: u64) -> u64 {
    Text::START + byte
}

#[test]
fn a_length_is_read_with_its_end() {
    assert_eq!(accesses("abc xyz", "strlen", &[at(0)], 3), [read(0..4)]);
    assert_eq!(accesses("abc xyz", "strnlen", &[at(0), 9], 3), [read(0..4)]);
    assert_eq!(accesses("abc xyz", "strnlen", &[at(0), 3], 3), [read(0..3)]);
    assert_eq!(accesses("abc xyz", "strnlen", &[at(0), 0], 0), []);
    assert_eq!(accesses("aab ab ", "strspn", &[at(0), at(4)], 2), [read(0..3), read(4..7)]);
    assert_eq!(accesses("a   b   c       ", "wcslen", &[at(0)], 3), [read(0..16)]);
}

#[test]
fn a_search_ends_where_it_finds() {
    assert_eq!(accesses("abcb ", "strchr", &[at(0), 98], at(1)), [read(0..2)]);
    assert_eq!(accesses("abcb ", "strchr", &[at(0), 120], 0), [read(0..5)]);
    assert_eq!(accesses("abcb ", "strchr", &[at(0), 0], at(4)), [read(0..5)]);
    assert_eq!(accesses("abcb ", "strrchr", &[at(0), 98], at(3)), [read(0..5)]);
    assert_eq!(accesses("abcb", "memchr", &[at(0), 98, 4], at(1)), [read(0..2)]);
    assert_eq!(accesses("abcb", "memchr", &[at(0), 120, 3], 0), [read(0..3)]);
    assert_eq!(accesses("abcb", "memchr", &[at(0), 120, 0], 0), []);
    assert_eq!(accesses("abcb", "memrchr", &[at(0), 98, 3], at(1)), [read(1..3)]);
    assert_eq!(accesses("abcb", "memrchr", &[at(0), 120, 3], 0), [read(0..3)]);
    assert_eq!(accesses("abcb cx ", "strpbrk", &[at(0), at(5)], at(2)), [read(0..3), read(5..8)]);
    assert_eq!(accesses("a   b   c       ", "wcschr", &[at(0), 98], at(4)), [read(0..8)]);
}

#[test]
fn a_comparison_ends_where_they_differ() {
    assert_eq!(accesses("abc abx ", "strcmp", &[at(0), at(4)], 1), [read(0..3), read(4..7)]);
    assert_eq!(accesses("ab abx ", "strcmp", &[at(0), at(3)], u64::MAX), [read(0..3), read(3..6)]);
    assert_eq!(accesses("abc abc ", "strcmp", &[at(0), at(4)], 0), [read(0..4), read(4..8)]);
    assert_eq!(accesses("abc abc ", "strcmp", &[at(0), at(0)], 0), []);
    assert_eq!(accesses("abc abx ", "strncmp", &[at(0), at(4), 2], 0), [read(0..2), read(4..6)]);
    assert_eq!(accesses("abc abx ", "strncmp", &[at(0), at(4), 9], 1), [read(0..3), read(4..7)]);
    assert_eq!(accesses("abc abx ", "strncmp", &[at(0), at(4), 0], 0), []);
    assert_eq!(accesses("abc abx ", "memcmp", &[at(0), at(4), 4], 1), [read(0..3), read(4..7)]);
    assert_eq!(accesses("abc abc ", "memcmp", &[at(0), at(4), 4], 0), [read(0..4), read(4..8)]);
    assert_eq!(accesses("ab  ac  ", "memcmp", &[at(0), at(4), 0], 0), []);
    assert_eq!(accesses("aBc abc ", "strcasecmp", &[at(0), at(4)], 0), [read(0..4), read(4..8)]);
    assert_eq!(accesses("aBc abx ", "strcasecmp", &[at(0), at(4)], 1), [read(0..2), read(4..6)], "at least");
    assert_eq!(accesses("a   b   a   c   ", "wcscmp", &[at(0), at(8)], 1), [read(0..8), read(8..16)]);
}

#[test]
fn a_text_in_a_text() {
    assert_eq!(accesses("xabxab ab ", "strstr", &[at(0), at(7)], at(1)), [read(0..3), read(7..10)]);
    assert_eq!(accesses("xabxab no ", "strstr", &[at(0), at(7)], 0), [read(7..8), read(0..7)]);
    assert_eq!(accesses("xab  ", "strstr", &[at(0), at(4)], at(0)), [read(4..5)]);
    assert_eq!(accesses("xabxabab", "memmem", &[at(0), 6, at(6), 2], at(1)), [read(1..3), read(6..8)]);
    assert_eq!(accesses("xabxabno", "memmem", &[at(0), 6, at(6), 2], 0), []);
}

#[test]
fn copies_read_their_source() {
    assert_eq!(accesses("abc xyz ", "strcpy", &[at(4), at(0)], at(4)), [read(0..4)]);
    assert_eq!(accesses("abc xyz ", "strncpy", &[at(4), at(0), 9], at(4)), [read(0..4)]);
    assert_eq!(accesses("abc xyz ", "strncpy", &[at(4), at(0), 2], at(4)), [read(0..2)]);
    // "x" to which "abc" was appended.
    assert_eq!(accesses("abc xabc ", "strcat", &[at(4), at(0)], at(4)), [read(0..4), read(4..6)]);
    assert_eq!(accesses("abc xab ", "strncat", &[at(4), at(0), 2], at(4)), [read(0..2), read(4..6)]);
    assert_eq!(accesses("abc ", "strndup", &[at(0), 2], at(0)), [read(0..2)]);
    assert_eq!(accesses("abc ", "strndup", &[at(0), 2], 0), [], "no memory");
}

/// The bytes of a pointer to offset `to` in the test memory.
fn pointer(to: u64) -> [u8; 8] {
    (Text::START + to).to_le_bytes()
}

#[test]
fn tokens_end_where_their_delimiters_were() {
    let with = |text: &[u8], pointer: [u8; 8]| Text([text, &pointer].concat());
    let memory = with(b"ab\0c\0,\0\0", pointer(3));
    let expected = [read(8..16), written(8..16), written(2..3), read(0..3), read(5..7)];
    assert_eq!(accesses_in(&memory, "strsep", &[at(8), at(5)], at(0)), expected);
    let memory = with(b"abcdc\0,\0", pointer(3));
    assert_eq!(accesses_in(&memory, "strsep", &[at(8), at(6)], at(0))[..4], expected[..4], "terminator overwritten");
    let memory = with(b"ab\0c\0,\0\0", [0; 8]);
    assert_eq!(
        accesses_in(&memory, "strsep", &[at(8), at(5)], at(0)),
        [read(8..16), written(8..16), read(0..3), read(5..7)],
        "the last one"
    );
    assert_eq!(accesses_in(&memory, "strsep", &[at(8), at(5)], 0), [read(8..16)]);
    let memory = with(b",ab\0c,\0\0", pointer(4));
    let expected = [written(8..16), read(0..1), written(3..4), read(1..4), read(5..7)];
    assert_eq!(accesses_in(&memory, "strtok_r", &[at(0), at(5), at(8)], at(1)), expected);
    let memory = with(b",abxc,\0\0", pointer(4));
    assert_eq!(accesses_in(&memory, "strtok_r", &[at(0), at(5), at(8)], at(1)), expected, "terminator overwritten");
    let memory = with(b",ab\0c,\0\0", pointer(3));
    let expected = [read(8..16), written(8..16), read(1..4), read(5..7)];
    assert_eq!(accesses_in(&memory, "strtok_r", &[0, at(5), at(8)], at(1)), expected, "the last one");
}

#[test]
fn numbers_say_where_they_end() {
    assert_eq!(accesses("12x ", "atoi", &[at(0)], 12), [read(0..3)]);
    assert_eq!(accesses("12x ", "strtol", &[at(0), 0, 10], 12), [read(0..3)]);
    assert_eq!(accesses("12x         ", "strtol", &[at(0), at(4), 10], 12), [read(0..3), written(4..12)]);
    assert_eq!(accesses("12x         ", "strtol", &[at(0), at(4), 1], 0), []);
    let memory = Text([&b"1.5x"[..], &pointer(3)].concat());
    assert_eq!(accesses_in(&memory, "strtod", &[at(0), at(4)], 0), [read(0..4), written(4..12)]);
}

#[test]
fn printed_text_is_terminated_and_bounded() {
    // The format follows the output buffer.
    assert_eq!(accesses("abc abc ", "sprintf", &[at(0), at(4)], 3), [written(0..4), read(4..8)]);
    assert_eq!(accesses("abc abc ", "snprintf", &[at(0), 9, at(4)], 3), [written(0..4), read(4..8)]);
    assert_eq!(accesses("ab  abc ", "snprintf", &[at(0), 3, at(4)], 3), [written(0..3), read(4..8)]);
    assert_eq!(accesses("abc abc ", "snprintf", &[0, 0, at(4)], 3), [read(4..8)]);
    assert_eq!(accesses("abc abc ", "snprintf", &[at(0), 0, at(4)], 3), [read(4..8)]);
    assert_eq!(accesses("abc abc ", "snprintf", &[at(0), 9, at(4)], 0xFFFF_FFFF), [], "an error");
    assert_eq!(accesses("abc %Y ", "strftime", &[at(0), 9, at(4)], 3), [written(0..4), read(4..7)]);
    assert_eq!(accesses("abc %Y ", "strftime", &[at(0), 9, at(4)], 0), []);
    let memory = Text([&pointer(8)[..], b"abc\0abc\0"].concat());
    assert_eq!(accesses_in(&memory, "asprintf", &[at(0), at(12)], 3), [written(0..8), written(8..12), read(12..16)]);
}

#[test]
fn lines_and_times() {
    let memory = Text([&pointer(16)[..], &[0; 8], b"ab\n\0"].concat());
    assert_eq!(accesses_in(&memory, "getline", &[at(0), at(8)], 3), [read(0..8), read(8..16), written(16..20)]);
    assert_eq!(accesses_in(&memory, "getline", &[at(0), at(8)], u64::MAX), []);
    assert_eq!(accesses("", "gmtime_r", &[at(0), at(8)], at(8)), [read(0..8), written(8..44)]);
    assert_eq!(accesses("", "gmtime_r", &[at(0), at(8)], 0), []);
}

#[test]
fn bounded_copies_read_the_whole_source_and_write_what_fits() {
    assert_eq!(accesses("abc abc ", "strlcpy", &[at(0), at(4), 9], 3), [read(4..8), written(0..4)]);
    assert_eq!(accesses("a x abc ", "strlcpy", &[at(0), at(4), 2], 3), [read(4..8), written(0..2)]);
    assert_eq!(accesses("xxx abc ", "strlcpy", &[at(0), at(4), 0], 3), [read(4..8)]);
    assert_eq!(accesses("xyab ab ", "strlcat", &[at(0), at(5), 5], 4), [read(5..8), read(0..3), written(2..5)]);
    assert_eq!(accesses("xya  ab ", "strlcat", &[at(0), at(5), 4], 4), [read(5..8), read(0..3), written(2..4)]);
    assert_eq!(accesses("xyz  ab ", "strlcat", &[at(0), at(5), 2], 4), [read(5..8), read(0..2)]);
}

#[test]
fn only_c23_reads_a_binary_prefix() {
    assert_eq!(accesses("-0b1012 ", "__isoc23_strtol", &[at(0), 0, 0], 0), [read(0..7)]);
    assert_eq!(accesses("-0b1012 ", "__isoc23_strtol", &[at(0), 0, 10], 0), [read(0..3)]);
    assert_eq!(accesses("-0b1012 ", "strtol", &[at(0), 0, 0], 0), [read(0..3)]);
}

#[test]
fn no_function_is_in_two_rows_and_each_is_in_libc() {
    let mut names: Vec<_> = ROWS.iter().flat_map(|row| row.names).collect();
    let unmodelled = relive_trace::races::UNOBSERVED_FUNCTIONS.iter();
    assert!(UNMODELLED_ALIASES.iter().all(|(_, name)| unmodelled.as_slice().contains(name)));
    names.extend(unmodelled);
    names.extend(UNMODELLED_ALIASES.iter().map(|(alias, _)| alias));
    // For a missing name, `dlsym` allocates its error message from the program's heap.
    let is_missing = |name| exists(name) && relive_sys::image::real_symbol::next_symbol(name, None) == 0;
    let missing: Vec<_> = names.iter().filter(|name| is_missing(name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
    let count = names.len();
    names.sort_unstable();
    names.dedup();
    assert_eq!(names.len(), count);
}

/// relive's interceptors call the intercepted functions on the program's behalf, and no others.
#[test]
fn intercepted_functions_are_marked_in_the_table() {
    let symbols = include_str!("../../../../../../../docs/symbols.md");
    let symbols: String = symbols.split("\n## ").filter(|section| !section.starts_with("pass-through")).collect();
    for row in ROWS {
        for name in row.names {
            let listed = format!("`{}`", name.to_str().unwrap());
            assert!(!symbols.contains(&listed) || row.by_interceptors, "{listed}");
        }
    }
}

#[test]
fn no_row_asks_for_more_than_it_keeps() {
    use super::Effect::{Format, Scan};
    for row in ROWS {
        assert!(row.arguments <= 6);
        let formats = row.effects.iter().filter(|effect| matches!(effect, Format(..) | Scan(..)));
        assert!(formats.count() == 0 || row.unit == 1, "{:?}", row.names);
        assert!(row.list().is_none_or(|list| list < row.arguments), "{:?}", row.names);
    }
}
