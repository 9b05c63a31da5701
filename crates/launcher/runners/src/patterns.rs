//! Matches the lines of test runners. In a pattern `*` stands for any text, `^` for a digit, and `{}` for a number.

use regex_lite::Regex;
use std::cell::RefCell;
use std::collections::HashMap;

thread_local! {
    static COMPILED: RefCell<HashMap<String, Regex>> = RefCell::default();
}

/// `line` without colours, rules and padding. Of a line of `go test -json`, only the text is left.
pub(super) fn plain(line: &str) -> String {
    let event = line.starts_with("{\"Time\":").then(|| serde_json::from_str::<serde_json::Value>(line).ok()).flatten();
    let line = event.as_ref().and_then(|event| event["Output"].as_str()).unwrap_or(line);
    let text = anstream::adapter::strip_str(line).to_string();
    text.trim_matches('=').split_whitespace().collect::<Vec<_>>().join(" ")
}

pub(super) fn matches(pattern: &str, text: &str) -> bool {
    numbers_in(pattern, text).is_some()
}

/// The numbers in `text` for which `pattern` has a place. `None` if the text does not match.
pub(super) fn numbers_in(pattern: &str, text: &str) -> Option<Vec<i64>> {
    // Each line of a run meets every pattern, and few pairs get past this quicker test.
    if !pattern.split(['*', '^', '{', '}']).all(|literal| text.contains(literal)) {
        return None;
    }
    let found = COMPILED
        .with_borrow_mut(|all| all.entry(pattern.to_owned()).or_insert_with(|| compile(pattern)).captures(text))?;
    found.iter().skip(1).map(|digits| digits?.as_str().parse::<u32>().ok().map(i64::from)).collect()
}

fn compile(pattern: &str) -> Regex {
    let expression = regex_lite::escape(pattern).replace(r"\*", ".*?").replace(r"\^", r"\d").replace(r"\{\}", r"(\d+)");
    Regex::new(&format!("^{expression}$")).expect("the rest is escaped")
}
