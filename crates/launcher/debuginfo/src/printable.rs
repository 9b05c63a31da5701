//! Escapes the names and other text that come from a program, so that they cannot change how a report reads.

use std::fmt::Write;
use unicode_properties::GeneralCategory::{Format, LineSeparator, ParagraphSeparator};
use unicode_properties::UnicodeGeneralCategory;

/// Whether `letter` acts on a terminal or on the text around it, and shows nothing itself: a control character, a line
/// break, or a format character such as U+202E, which reverses the rest of a line.
pub fn is_unprintable(letter: char) -> bool {
    letter.is_control()
        || !letter.is_ascii() && matches!(letter.general_category(), Format | LineSeparator | ParagraphSeparator)
}

/// Replaces those characters by escapes as in Rust.
pub fn printable(text: String) -> String {
    if !text.contains(is_unprintable) {
        return text;
    }
    let escaped =
        |letter: char| if is_unprintable(letter) { letter.escape_default().to_string() } else { letter.to_string() };
    text.chars().map(escaped).collect()
}

/// Escapes those of them that JSON allows in a string. The value stays the same.
pub fn printable_json(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for letter in json.chars() {
        if letter > ' ' && is_unprintable(letter) {
            for unit in letter.encode_utf16(&mut [0; 2]) {
                let _ = write!(text, "\\u{unit:04x}");
            }
        } else {
            text.push(letter);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::{printable, printable_json};

    #[test]
    fn only_what_shows_nothing_is_escaped() {
        for letter in "\u{1b}\u{9b}\u{ad}\u{61c}\u{200b}\u{200f}\u{2028}\u{202e}\u{2066}\u{feff}\u{e0041}".chars() {
            assert_eq!(printable(format!("a{letter}")), format!("a\\u{{{:x}}}", u32::from(letter)));
        }
        let names = "é e\u{301} שלום हिन्दी 名前 🦀";
        assert_eq!(printable(format!("{names}\n")), format!("{names}\\n"));
        assert_eq!(printable_json("[\n\"é\u{7f}\u{202e}\u{e0041}\"]"), "[\n\"é\\u007f\\u202e\\udb40\\udc41\"]");
    }
}
