//! Replaces the values of selected environment variables with placeholders in a trace.
//!
//! A placeholder has the same length as the value. The environment lies on the stack, so any other length would shift
//! the addresses in a replay.

use relive_trace::control::redaction::VALUE_BYTES_MAX;
use relive_trace::manifest::{Manifest, Text};
use relive_trace::pattern;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

/// A shell-style glob for variable names; see [`relive_trace::pattern`].
#[derive(Clone, Debug)]
pub struct Pattern(OsString);

/// The error for a malformed pattern.
#[derive(Debug, thiserror::Error)]
#[error("unclosed [ in the pattern: add a ], or write [[] for a literal bracket")]
pub struct InvalidPattern;

impl Pattern {
    /// Parses `text` as a pattern.
    ///
    /// # Errors
    /// [`InvalidPattern`] if a `[` is not closed.
    pub fn new(text: OsString) -> Result<Self, InvalidPattern> {
        if pattern::is_well_formed(text.as_bytes()) { Ok(Self(text)) } else { Err(InvalidPattern) }
    }

    /// Returns the pattern as the user wrote it.
    pub fn text(&self) -> &[u8] {
        self.0.as_bytes()
    }

    /// Whether the pattern matches `name`.
    pub fn matches(&self, name: &OsStr) -> bool {
        pattern::matches(self.text(), name.as_bytes())
    }
}

/// Returns the value to store for the variable `name`: a placeholder if one of `patterns` matches, otherwise `value`.
pub fn redacted(patterns: &[Pattern], name: &OsStr, value: OsString) -> OsString {
    if patterns.iter().any(|pattern| pattern.matches(name)) {
        OsString::from_vec(vec![pattern::PLACEHOLDER; value.len()])
    } else {
        value
    }
}

/// Stores `variables` in `manifest`, with placeholders for the values of those that match one of `patterns`.
pub fn store(patterns: &[Pattern], variables: Vec<(OsString, OsString)>, manifest: &mut Manifest) {
    for (name, value) in variables {
        if !value.is_empty() && patterns.iter().any(|pattern| pattern.matches(&name)) {
            manifest.redacted.push(Text::from(name.clone()));
        }
        let value = redacted(patterns, &name, value);
        manifest.environment.push((Text::from(name), Text::from(value)));
    }
}

/// The launcher's values of the variables that match one of `patterns`, in the form in which the runtime looks for them.
pub fn values(patterns: &[Pattern]) -> Vec<u8> {
    let mut all = Vec::new();
    for (name, value) in std::env::vars_os() {
        let is_redacted = patterns.iter().any(|pattern| pattern.matches(&name));
        if is_redacted && !value.is_empty() && all.len() + value.len() < VALUE_BYTES_MAX {
            all.extend(value.as_bytes());
            all.push(0);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::{Pattern, redacted};
    use std::ffi::OsStr;

    #[test]
    fn a_placeholder_is_as_long_as_the_value() {
        let patterns = ["*SECRET*", "PIN"].map(|text| Pattern::new(text.into()).expect("a pattern"));
        let shown = |name: &str, value: &str| redacted(&patterns, OsStr::new(name), value.into());
        assert_eq!(shown("MY_SECRET", "hunter2"), "xxxxxxx");
        assert_eq!(shown("PIN", ""), "");
        assert_eq!(shown("PINS", "1234"), "1234");
    }
}
