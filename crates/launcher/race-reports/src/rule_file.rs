//! What suppression and annotation files have in common: their encodings, line ends, comments and `kind:pattern` form.

/// Decodes a file. It is UTF-16 if it has that byte-order mark. Otherwise it is UTF-8, and any byte that is invalid there
/// is Latin-1.
pub fn decode(bytes: &[u8]) -> String {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&rest.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
    };
    match bytes {
        [0xFF, 0xFE, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xFE, 0xFF, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => bytes
            .utf8_chunks()
            .flat_map(|chunk| chunk.valid().chars().chain(chunk.invalid().iter().copied().map(char::from)))
            .collect(),
    }
}

/// The lines that hold a rule, without comments, each with its number from 1.
pub(crate) fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let all = text.lines().flat_map(|line| line.strip_suffix('\r').unwrap_or(line).split('\r'));
    // Concatenated files have a byte-order mark at the start of each part.
    let rules = all.map(|line| without_comment(line.trim_start_matches('\u{feff}')).trim());
    (1..).zip(rules).filter(|(_, rule)| !rule.is_empty())
}

/// A `#` inside a word belongs to a name, such as `{lambda()#1}` or `{closure#0}`.
fn without_comment(line: &str) -> &str {
    let mut marks = line.match_indices('#').map(|(at, _)| &line[..at]);
    marks.find(|before| before.is_empty() || before.ends_with(char::is_whitespace)).unwrap_or(line)
}

/// Splits a rule into its kind, in lower case, and its pattern.
pub(crate) fn split(rule: &str) -> Option<(String, &str)> {
    let (kind, pattern) = rule.split_once(':')?;
    Some((kind.trim().to_ascii_lowercase(), pattern.trim()))
}

#[cfg(test)]
mod tests {
    use super::{decode, lines};

    #[test]
    fn encodings_and_line_ends_give_the_same_rules_on_the_same_lines() {
        for end in ["\n", "\r\n", "\r"] {
            let text = ["# café", "", "race:größe  # known", "race:f()::{lambda()#1}\t#"].join(end);
            let marked = format!("\u{feff}{text}{end}");
            let files: [Vec<u8>; 5] = [
                text.clone().into(),
                marked.clone().into(),
                text.chars().map(|letter| u8::try_from(letter).unwrap()).collect(),
                marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            ];
            for file in files {
                let expected = [(3, "race:größe"), (4, "race:f()::{lambda()#1}")];
                assert_eq!(lines(&decode(&file)).collect::<Vec<_>>(), expected, "{file:?}");
            }
        }
    }
}
