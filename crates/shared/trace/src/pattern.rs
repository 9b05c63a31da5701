//! Shell-style name patterns: `*` matches any bytes, `?` one byte, and `[a-z]` or `[!a-z]` one byte of a set.
//!
//! Both the launcher and the runtime use them to decide which environment variables to redact.

/// Replaces each byte of a redacted value. It is a letter, so that a shell expands nothing.
pub const PLACEHOLDER: u8 = b'x';

/// Whether `pattern` matches `name`. An unclosed `[` matches itself.
pub fn matches(pattern: &[u8], name: &[u8]) -> bool {
    // `star` is the position of the last `*` and the end of its match. After a mismatch, that `*` takes one more byte.
    let (mut at, mut done, mut star) = (0, 0, None);
    while done < name.len() {
        let step = match pattern.get(at) {
            Some(b'*') => {
                star = Some((at, done));
                at += 1;
                continue;
            }
            Some(_) => match_element(&pattern[at..], name[done]),
            None => None,
        };
        match (step, star) {
            (Some(length), _) => (at, done) = (at + length, done + 1),
            (None, Some((place, taken))) => {
                star = Some((place, taken + 1));
                (at, done) = (place + 1, taken + 1);
            }
            (None, None) => return false,
        }
    }
    pattern[at..].iter().all(|&byte| byte == b'*')
}

/// If the first element of `pattern` matches `byte`, returns the element's length.
fn match_element(pattern: &[u8], byte: u8) -> Option<usize> {
    match pattern {
        [b'?', ..] => Some(1),
        [b'[', rest @ ..] => match set(rest, byte) {
            Some((holds, length)) => holds.then_some(length + 1),
            // An unclosed `[` is a literal.
            None => (byte == b'[').then_some(1),
        },
        [first, ..] => (*first == byte).then_some(1),
        [] => None,
    }
}

/// Parses the set that follows a `[`. Returns whether it contains `byte`, and its length including the `]`.
fn set(text: &[u8], byte: u8) -> Option<(bool, usize)> {
    let inverted = matches!(text.first(), Some(b'!' | b'^'));
    let start = usize::from(inverted);
    // A `]` in first position is a member of the set.
    let end = start + 1 + text.get(start + 1..)?.iter().position(|&byte| byte == b']')?;
    let (mut at, mut holds) = (start, false);
    while at < end {
        let from = text[at];
        let range = at + 2 < end && text[at + 1] == b'-';
        let to = if range { text[at + 2] } else { from };
        holds |= (from..=to).contains(&byte);
        at += if range { 3 } else { 1 };
    }
    Some((holds != inverted, end + 1))
}

/// Whether every `[` is closed. An unclosed one is probably a mistake.
pub fn is_well_formed(pattern: &[u8]) -> bool {
    let mut rest = pattern;
    while let Some(open) = rest.iter().position(|&byte| byte == b'[') {
        let Some((_, length)) = set(&rest[open + 1..], 0) else { return false };
        rest = &rest[open + length + 1..];
    }
    true
}

#[cfg(test)]
mod tests {
    use super::{is_well_formed, matches};

    fn is_match(pattern: &str, name: &str) -> bool {
        matches(pattern.as_bytes(), name.as_bytes())
    }

    #[test]
    fn patterns_are_those_of_shells() {
        for (pattern, name) in [
            ("TOKEN", "TOKEN"),
            ("*", "ANYTHING"),
            ("*", ""),
            ("*_TOKEN", "GITHUB_TOKEN"),
            ("AWS_*", "AWS_"),
            ("*KEY*", "A_KEY_KEY_B"),
            ("A?C", "ABC"),
            ("[A-C]X", "BX"),
            ("[!A-C]X", "DX"),
            ("[]]", "]"),
            ("[", "["),
            ("*[0-9]", "PASSWORD2"),
            ("a*b*c", "a-b-b-c"),
        ] {
            assert!(is_match(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in [
            ("TOKEN", "TOKENS"),
            ("TOKEN", "token"),
            ("*_TOKEN", "GITHUB_TOKEN2"),
            ("A?C", "AC"),
            ("[A-C]X", "DX"),
            ("[!A-C]X", "BX"),
            ("a*b*c", "a-c-b"),
            ("", "A"),
        ] {
            assert!(!is_match(pattern, name), "{pattern} {name}");
        }
    }

    #[test]
    fn an_unclosed_set_is_detected() {
        assert!(["", "A*", "[a]", "[]]x[!b]", "]"].iter().all(|pattern| is_well_formed(pattern.as_bytes())));
        assert!(["[", "[]", "[a]b[!", "*[a-"].iter().all(|pattern| !is_well_formed(pattern.as_bytes())));
    }
}
