//! Replaces the values of selected environment variables with placeholders in a trace.
//!
//! A placeholder has the same length as the value. The environment lies on the stack, so any other length would shift
//! the addresses in a replay.

use relive_trace::control::redaction::VALUE_BYTES_MAX;
use relive_trace::manifest::{Manifest, Text};
use relive_trace::pattern;
use rustix::fs::{FileType, Mode, OFlags};
use std::ffi::{OsStr, OsString};
use std::fs::{DirEntry, read_dir, read_to_string};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;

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

/// Whether a file with this mode is a regular one that only its owner may read.
pub fn is_private(mode: u32) -> bool {
    FileType::from_raw_mode(mode) == FileType::RegularFile
        && !Mode::from_raw_mode(mode).intersects(Mode::RGRP | Mode::ROTH)
}

/// The descriptors of such files that a program would inherit for reading, with the paths. No replay could tell them.
pub fn private_inputs() -> Vec<(u32, Text)> {
    let describe = |entry: DirEntry| {
        let descriptor = entry.file_name().to_str()?.parse().ok()?;
        let is_readable = || entry.metadata().is_ok_and(|link| Mode::from_raw_mode(link.mode()).contains(Mode::RUSR));
        let is_wanted = is_private(entry.path().metadata().ok()?.mode()) && is_readable() && is_inherited(descriptor);
        Some((descriptor, entry.path().read_link().ok().filter(|_| is_wanted)?.into()))
    };
    read_dir("/proc/self/fd").into_iter().flatten().flatten().filter_map(describe).collect()
}

fn is_inherited(descriptor: u32) -> bool {
    let details = read_to_string(format!("/proc/self/fdinfo/{descriptor}")).unwrap_or_default();
    let flags = details.lines().find_map(|line| u32::from_str_radix(line.strip_prefix("flags:")?.trim(), 8).ok());
    flags.is_some_and(|flags| flags & OFlags::CLOEXEC.bits() == 0)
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
