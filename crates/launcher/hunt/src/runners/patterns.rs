//! Matches the lines of test runners. In a pattern `*` stands for any text, `^` for a digit, and `{}` for a number.

/// `line` without colours, rules and padding. Of a line of `go test -json`, only the text is left.
pub(super) fn plain(line: &str) -> String {
    let event = line.starts_with("{\"Time\":").then(|| serde_json::from_str::<serde_json::Value>(line).ok()).flatten();
    let line = event.as_ref().and_then(|event| event["Output"].as_str()).unwrap_or(line);
    let mut parts = line.split('\x1b');
    let mut text = parts.next().unwrap_or_default().to_owned();
    text.extend(parts.map(|part| part.split_once('m').map_or("", |(_, rest)| rest)));
    text.trim_matches('=').split_whitespace().collect::<Vec<_>>().join(" ")
}

pub(super) fn matches(pattern: &str, text: &str) -> bool {
    numbers_in(pattern, text).is_some()
}

/// The numbers in `text` for which `pattern` has a place. `None` if the text does not match.
pub(super) fn numbers_in(pattern: &str, text: &str) -> Option<Vec<i64>> {
    if let Some(rest) = pattern.strip_prefix("{}") {
        let (digits, after) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
        let number = digits.parse::<u32>().ok()?;
        let mut numbers = numbers_in(rest, after)?;
        numbers.insert(0, number.into());
        return Some(numbers);
    }
    if let Some(rest) = pattern.strip_prefix('*') {
        return (0..=text.len()).find_map(|at| numbers_in(rest, text.get(at..)?));
    }
    match pattern.chars().next() {
        Some('^') => numbers_in(&pattern[1..], text.strip_prefix(|letter: char| letter.is_ascii_digit())?),
        Some(letter) => numbers_in(&pattern[letter.len_utf8()..], text.strip_prefix(letter)?),
        None => text.is_empty().then(Vec::new),
    }
}
