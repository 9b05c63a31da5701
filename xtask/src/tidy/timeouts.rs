//! Checks that each length of time in the product's code is explained where it stands, and that
//! `docs/internals/timeouts.md` names no constant that is gone.
//!
//! Such a length is a constant of the type `Duration` or `Timespec`, or an integer constant with a unit of time in its
//! name. It needs a doc comment of its own. A length that is written into a call has no name, so it needs a comment
//! just above it, unless its file has such a constant, whose comment covers the polls of its wait.

use super::{Finding, Findings};
use std::path::Path;

pub(super) const PAGE: &str = "docs/internals/timeouts.md";

const UNITS: [&str; 4] = ["NS", "US", "MS", "SECONDS"];
const INTEGERS: [&str; 4] = ["u32", "u64", "i64", "usize"];
/// What precedes a length that has no name.
const CALLS: [&str; 7] =
    ["from_secs(", "from_millis(", "from_micros(", "from_mins(", "Deadline::after(", "pause(", "Some("];
/// These crates cannot wait, or are no part of the product.
const EXEMPT: [&str; 3] = ["crates/program/strategy/", "crates/launcher/timeline/", "crates/dev/testing"];
/// The comment on a length that has no name is at most this many lines above it.
const COMMENT_DISTANCE_MAX: usize = 3;

/// The constants that the page names, and that no file checked so far defines.
pub(super) struct Page<'a>(Vec<Mention<'a>>);

struct Mention<'a> {
    line: usize,
    constant: &'a str,
    /// The files on the same line, one of which must define it. If there are none, any file of the product may.
    files: Vec<&'a str>,
}

fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

fn is_file(word: &str) -> bool {
    word.contains('/') && word.rsplit('.').next() == Some("rs")
}

fn is_constant(word: &str) -> bool {
    word.starts_with(|first: char| first.is_ascii_uppercase())
        && word.chars().all(|letter| letter.is_ascii_uppercase() || letter.is_ascii_digit() || letter == '_')
}

impl<'a> Page<'a> {
    pub(super) fn parse(text: &'a str) -> Self {
        let mut mentions = Vec::new();
        for (index, line) in text.lines().enumerate() {
            let files: Vec<&str> = quoted(line).filter(|word| is_file(word)).collect();
            for constant in quoted(line).filter(|word| is_constant(word)) {
                mentions.push(Mention { line: index + 1, constant, files: files.clone() });
            }
        }
        Self(mentions)
    }

    /// Checks the Rust file `name` with the content `text`.
    pub(super) fn check(&mut self, name: &str, text: &str, findings: &mut Findings) {
        let is_product = name.starts_with("crates/") && name.contains("/src/");
        if !is_product || name.contains("/tests") || EXEMPT.iter().any(|exempt| name.starts_with(exempt)) {
            return;
        }
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let lines: Vec<&str> = code.lines().map(str::trim_start).collect();
        let statements = || lines.iter().copied().enumerate().filter(|(_, line)| !line.starts_with("//"));
        let names_a_length = statements().any(|(_, line)| length_named(line).is_some());
        for (index, line) in statements() {
            let above = &lines[..index];
            let what = match length_named(line) {
                Some(constant) if !ends_in_doc_comment(above) => format!("{constant} needs a doc comment"),
                None if !names_a_length && has_unnamed_length(line) && !ends_near_comment(above) => {
                    "this length of time needs a comment".to_owned()
                }
                _ => continue,
            };
            let advice = format!("{what} that says what it bounds and what happens when it has passed; see {PAGE}");
            findings.errors.push(Finding::new(format!("{name}:{}", index + 1), advice));
        }
        for (constant, _) in statements().filter_map(|(_, line)| definition(line)) {
            self.0.retain(|mention| mention.constant != constant || !mention.may_be_in(name));
        }
    }

    /// Reports the constants that are gone. Call it after every file has been checked.
    pub(super) fn finish(self, findings: &mut Findings) {
        for Mention { line, constant, files } in self.0 {
            let place = if files.is_empty() { "the product".to_owned() } else { files.join(" or ") };
            findings.errors.push(Finding::new(format!("{PAGE}:{line}"), format!("there is no {constant} in {place}")));
        }
    }
}

impl Mention<'_> {
    fn may_be_in(&self, name: &str) -> bool {
        self.files.is_empty() || self.files.iter().any(|file| Path::new(name).ends_with(file))
    }
}

/// Whether the item after these lines has a doc comment that is not empty.
fn ends_in_doc_comment(lines: &[&str]) -> bool {
    let before_attributes = lines.iter().rev().skip_while(|line| line.starts_with("#["));
    before_attributes.map_while(|line| line.strip_prefix("///")).any(|text| !text.trim().is_empty())
}

fn ends_near_comment(lines: &[&str]) -> bool {
    lines.iter().rev().take(COMMENT_DISTANCE_MAX).any(|line| line.starts_with("//"))
}

/// The name and the type of the constant that this line defines.
fn definition(line: &str) -> Option<(&str, &str)> {
    let (_, rest) = line.split_once("const ").or_else(|| line.split_once("static "))?;
    let (name, rest) = rest.split_once(": ")?;
    let (kind, _) = rest.split_once('=')?;
    is_constant(name).then_some((name, kind))
}

/// The name of the length of time that this line defines.
fn length_named(line: &str) -> Option<&str> {
    let (name, kind) = definition(line)?;
    let words: Vec<&str> = name.split('_').collect();
    let has_unit =
        words.windows(2).any(|pair| matches!(pair, [before, unit] if *before != "PER" && UNITS.contains(unit)));
    let is_integer = INTEGERS.iter().any(|integer| kind.trim_start_matches(['[', '(']).starts_with(integer));
    (kind.contains("Duration") || kind.contains("Timespec") || has_unit && is_integer).then_some(name)
}

fn has_unnamed_length(line: &str) -> bool {
    let waits = line.contains("futex_wait(") || line.contains("sleep(");
    CALLS.iter().filter(|&&call| waits || call != "Some(").any(|call| {
        line.match_indices(call)
            .any(|(at, _)| line[at + call.len()..].starts_with(|first: char| first.is_ascii_digit()))
    })
}

#[cfg(test)]
mod tests {
    use super::{Findings, Page};

    const FILE: &str = "crates/a/src/one.rs";
    const DOCUMENTED: &str = "/// The wait for a peer.\nconst WAIT_MS: u32 = 5;\n";

    fn errors(page: &str, text: &str) -> Vec<String> {
        let mut findings = Findings::default();
        let mut page = Page::parse(page);
        page.check(FILE, text, &mut findings);
        page.finish(&mut findings);
        findings.errors.into_iter().map(|finding| finding.place).collect()
    }

    #[test]
    fn documented_lengths_pass() {
        assert!(errors("", DOCUMENTED).is_empty());
        assert!(errors("", "    /// Why.\n    #[cfg(unix)]\n    const GRACE: Duration = Duration::ZERO;").is_empty());
    }

    #[test]
    fn a_length_needs_a_doc_comment_of_its_own() {
        for line in ["const POLL_NS: u64 = 1;", "pub const GRACE: Duration = X;", "static TICK: Timespec = X;"] {
            assert_eq!(errors("", &format!("{DOCUMENTED}{line}")), [format!("{FILE}:3")], "{line}");
        }
        for above in ["// Why.", "//! Why.", "///"] {
            assert_eq!(errors("", &format!("{above}\nconst POLL_NS: u64 = 1;")), [format!("{FILE}:2")], "{above}");
        }
    }

    #[test]
    fn a_length_in_a_call_needs_a_comment_or_a_constant_in_its_file() {
        for line in ["futex_wait(word, 0, Some(20));", "start + Duration::from_secs(2)"] {
            assert_eq!(errors("", &format!("// Far.\n\n\n\n{line}")), [format!("{FILE}:5")], "{line}");
            assert!(errors("", &format!("// Why.\nloop {{\n{line}")).is_empty(), "{line}");
            assert!(errors("", &format!("{DOCUMENTED}\n\n\n{line}")).is_empty(), "{line}");
        }
    }

    #[test]
    fn the_page_must_not_outlive_a_constant() {
        assert!(errors("`WAIT_MS`\n| `WAIT_MS`, `src/one.rs` |", DOCUMENTED).is_empty());
        for page in ["See `GRACE`.", "| `GRACE`, `src/one.rs` |", "| `WAIT_MS`, `src/two.rs` |"] {
            assert_eq!(errors(page, DOCUMENTED), ["docs/internals/timeouts.md:1"], "{page}");
        }
        assert_eq!(errors("`WAIT_MS`", "// const WAIT_MS: u32 = 5;"), ["docs/internals/timeouts.md:1"]);
    }

    #[test]
    fn rates_flags_and_tests_need_no_comment() {
        let text = "const READS_PER_MS: u32 = 8;\nconst MS_ASYNC: usize = 1;\nstatic COST_NS: AtomicU64 = AtomicU64::new(0);\n\
                    let first = Some(1);\n#[cfg(test)]\nmod tests {\nconst WAIT_MS: u32 = 5;";
        assert!(errors("", text).is_empty());
    }
}
