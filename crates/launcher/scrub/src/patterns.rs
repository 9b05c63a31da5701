//! The byte strings by which a copy of a secret is recognised, and the search for them.

use crate::files::{Extent, Files};
use crate::forms::{LONG_BYTES, is_common};
use aho_corasick::AhoCorasick;
use data_encoding::BASE64_NOPAD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use relive_trace::pattern::PLACEHOLDER;
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

/// A longer pattern is split, so that each part fits into the overlap of two windows.
const BYTES_MAX: usize = 256;

/// Where a pattern is looked for. Each scope has the patterns of those before it too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    /// All that the program has read. A match by chance would break the replay, so only a distinctive text is looked for.
    Inputs,
    /// The command and the environment.
    Command,
    /// The memory in a snapshot.
    Memory,
    /// Reports and registers, which may have a small part of a value.
    Report,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Pattern {
    bytes: Vec<u8>,
    /// The part that is secret.
    blanked: (usize, usize),
    item: usize,
    scope: Scope,
}

/// The patterns of all items.
#[derive(Debug, Default)]
pub(crate) struct Patterns(BTreeSet<Pattern>);

impl Patterns {
    /// Adds `secret`, where it stands between the two parts of `context`.
    pub(crate) fn add_within(&mut self, item: usize, scope: Scope, [before, after]: [&[u8]; 2], secret: &[u8]) {
        if secret.len() <= BYTES_MAX {
            let blanked = (before.len(), before.len() + secret.len());
            self.0.insert(Pattern { bytes: [before, secret, after].concat(), blanked, item, scope });
            return;
        }
        for start in (0..secret.len()).step_by(BYTES_MAX) {
            self.add(item, scope, &secret[start.min(secret.len() - BYTES_MAX)..][..BYTES_MAX]);
        }
    }

    fn add(&mut self, item: usize, scope: Scope, secret: &[u8]) {
        self.add_within(item, scope, [b"", b""], secret);
    }

    /// Adds a text and its lines, also as they are in JSON, in a shell's quotes and in UTF-16.
    pub(crate) fn add_text(&mut self, item: usize, scope: Scope, text: &[u8]) {
        // The lines around a key in PEM format are the same for all keys.
        let lines = text.split(|&byte| byte == b'\n').map(<[u8]>::trim_ascii);
        for text in lines.filter(|line| !is_common(line) && !line.starts_with(b"-----")).chain([text]) {
            self.add(item, scope, text);
            let Ok(text) = str::from_utf8(text) else { continue };
            let quoted = serde_json::Value::from(text).to_string();
            self.add(item, scope, &quoted.as_bytes()[1..quoted.len() - 1]);
            self.add(item, scope, text.replace('\'', r"'\''").as_bytes());
            let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            self.add(item, scope.max(Scope::Memory), &wide);
        }
    }

    /// Adds a credential, with its usual encodings and its parts.
    pub(crate) fn add_credential(&mut self, item: usize, text: &[u8]) {
        const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
        if is_common(text) {
            return self.add_text(item, Scope::Command, text);
        }
        self.add_text(item, Scope::Inputs, text);
        self.add(item, Scope::Inputs, percent_encode(text, RESERVED).to_string().as_bytes());
        // In base64 the first and last letters also depend on the bytes around the text.
        for before in 0..3 {
            let encoded = BASE64_NOPAD.encode(&[&[0; 2][..before], text].concat());
            self.add(item, Scope::Inputs, &encoded.as_bytes()[(4 * before).div_ceil(3)..4 * (before + text.len()) / 3]);
        }
        let is_distinctive = |part: &&[u8]| {
            part.iter().any(|byte| byte.is_ascii_digit() || byte.is_ascii_uppercase())
                && part.iter().all(u8::is_ascii_graphic)
        };
        for (scope, bytes) in [(Scope::Memory, 2 * LONG_BYTES), (Scope::Report, LONG_BYTES)] {
            text.windows(bytes).filter(is_distinctive).for_each(|part| self.add(item, scope, part));
        }
    }

    /// Prepares the search for the patterns of `scope`.
    pub(crate) fn matcher(&self, scope: Scope) -> Matcher<'_> {
        let patterns: Vec<_> = self.0.iter().filter(|pattern| pattern.scope <= scope).collect();
        let automaton = AhoCorasick::new(patterns.iter().map(|pattern| &pattern.bytes));
        Matcher { automaton: automaton.expect("the patterns have less than 2 GiB"), patterns }
    }
}

/// Searches for the patterns of one scope.
#[derive(Debug)]
pub(crate) struct Matcher<'a> {
    automaton: AhoCorasick,
    patterns: Vec<&'a Pattern>,
}

impl Matcher<'_> {
    /// Each item that `bytes` has, and the range to blank.
    pub(crate) fn matches(&self, bytes: &[u8]) -> impl Iterator<Item = (usize, Range<usize>)> {
        self.automaton.find_overlapping_iter(bytes).map(|found| {
            let &Pattern { blanked: (start, end), item, .. } = self.patterns[found.pattern()];
            (item, found.start() + start..found.start() + end)
        })
    }

    /// Tells `found` each place in a `text` of the trace that has a part of an item.
    pub(crate) fn search(
        &self,
        files: &Files,
        text: &[Extent],
        mut found: impl FnMut(usize, Extent),
    ) -> io::Result<()> {
        files.each_window(text, |window| {
            for (item, range) in self.matches(&window.bytes) {
                window.places(range).for_each(|place| found(item, place));
            }
        })
    }
}

/// Replaces a secret by letters of the same number. The ends of lines stay, so that a program reads as many lines.
pub(crate) fn blank(bytes: &mut [u8]) {
    bytes.iter_mut().filter(|byte| **byte != b'\n').for_each(|byte| *byte = PLACEHOLDER);
}

/// Whether [`blank`] would change nothing.
pub(crate) fn is_blank(bytes: &[u8]) -> bool {
    bytes.iter().all(|&byte| byte == PLACEHOLDER || byte == b'\n')
}

#[cfg(test)]
mod tests {
    use super::{BASE64_NOPAD, Patterns, Scope, blank};

    fn blanked(secret: &str, scope: Scope, text: &str) -> String {
        let mut patterns = Patterns::default();
        patterns.add_credential(0, secret.as_bytes());
        let mut bytes = text.as_bytes().to_vec();
        patterns.matcher(scope).matches(text.as_bytes()).for_each(|(_, range)| blank(&mut bytes[range]));
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn a_credential_is_found_in_its_encodings() {
        assert_eq!(
            blanked("made/up\"1", Scope::Inputs, r#"made%2Fup%221 "made/up\"1""#),
            r#"xxxxxxxxxxxxx "xxxxxxxxxx""#
        );
        for user in ["a:", "ab:", "abc:"] {
            let header = BASE64_NOPAD.encode(format!("{user}made-up-password-1").as_bytes());
            let left = blanked("made-up-password-1", Scope::Inputs, &header).replace('x', "");
            assert!(left.len() <= (4 * user.len()).div_ceil(3) + 1, "{left}");
        }
    }

    #[test]
    fn a_common_word_and_a_part_count_only_where_a_wrong_match_does_no_harm() {
        assert_eq!(blanked("postgres", Scope::Inputs, "import postgres"), "import postgres");
        assert_eq!(blanked("postgres", Scope::Command, "-p postgres"), "-p xxxxxxxx");
        assert_eq!(blanked("A1b2C3d4E5f6G7", Scope::Inputs, "'A1b2C3d4E...'"), "'A1b2C3d4E...'");
        assert_eq!(blanked("A1b2C3d4E5f6G7", Scope::Report, "'A1b2C3d4E...'"), "'xxxxxxxxx...'");
    }
}
