//! Checks that `docs/internals/timeouts.md` lists each length of time in the product's code, and none that is gone.
//!
//! Such a length is a constant of the type `Duration` or `Timespec`, or an integer constant with a unit of time in its name.
//! One of the page's rows must name it with its file. A length that is written into a call has no name, so its file must be listed.

use super::{Finding, Findings};

pub(super) const PAGE: &str = "docs/internals/timeouts.md";

const UNITS: [&str; 4] = ["NS", "US", "MS", "SECONDS"];
const INTEGERS: [&str; 4] = ["u32", "u64", "i64", "usize"];
/// What precedes a length that has no name.
const CALLS: [&str; 7] =
    ["from_secs(", "from_millis(", "from_micros(", "from_mins(", "Deadline::after(", "pause(", "Some("];
/// These crates cannot wait, or are no part of the product.
const EXEMPT: [&str; 3] = ["crates/program/strategy/", "crates/launcher/timeline/", "crates/dev/testing"];

/// The rows of the page.
pub(super) struct Page<'a>(Vec<Row<'a>>);

struct Row<'a> {
    line: usize,
    /// A row that names no file has the last one before it.
    files: Vec<&'a str>,
    /// The constants in the first cell, or in any cell that has files.
    names: Vec<&'a str>,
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
        let mut rows = Vec::new();
        let mut files = Vec::new();
        for (index, line) in text.lines().enumerate() {
            if quoted(line).any(is_file) {
                files = quoted(line).filter(|word| is_file(word)).collect();
            }
            let Some(cells) = line.strip_prefix('|') else { continue };
            let naming = cells.split('|').enumerate().filter(|(index, cell)| *index == 0 || quoted(cell).any(is_file));
            let names = naming.flat_map(|(_, cell)| quoted(cell)).filter(|word| is_constant(word)).collect();
            rows.push(Row { line: index + 1, files: files.clone(), names });
        }
        Self(rows)
    }

    /// Checks the Rust file `name` with the content `text`.
    pub(super) fn check(&self, name: &str, text: &str, findings: &mut Findings) {
        let is_product = name.starts_with("crates/") && name.contains("/src/");
        if !is_product || name.contains("/tests") || EXEMPT.iter().any(|exempt| name.starts_with(exempt)) {
            return;
        }
        let rows: Vec<&Row<'_>> = self.0.iter().filter(|row| row.files.contains(&name)).collect();
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for (index, line) in code.lines().enumerate().filter(|(_, line)| !line.trim_start().starts_with("//")) {
            let what = match length_named(line) {
                Some(constant) if !rows.iter().any(|row| row.names.contains(&constant)) => constant,
                None if rows.is_empty() && has_unnamed_length(line) => "this length of time",
                _ => continue,
            };
            let advice = format!("{what} needs a row in {PAGE} that says what happens when it has passed");
            findings.errors.push(Finding::new(format!("{name}:{}", index + 1), advice));
        }
        for row in rows.iter().filter(|row| row.files.len() == 1) {
            for gone in row.names.iter().filter(|constant| !code.contains(&format!(" {constant}: "))) {
                findings.errors.push(Finding::new(format!("{PAGE}:{}", row.line), format!("{name} has no {gone}")));
            }
        }
    }
}

/// The name of the length of time that this line defines.
fn length_named(line: &str) -> Option<&str> {
    let (_, definition) = line.split_once("const ").or_else(|| line.split_once("static "))?;
    let (name, rest) = definition.split_once(": ")?;
    let (kind, _) = rest.split_once('=')?;
    let words: Vec<&str> = name.split('_').collect();
    let has_unit =
        words.windows(2).any(|pair| matches!(pair, [before, unit] if *before != "PER" && UNITS.contains(unit)));
    let is_integer = INTEGERS.iter().any(|integer| kind.trim_start_matches(['[', '(']).starts_with(integer));
    (is_constant(name) && (kind.contains("Duration") || kind.contains("Timespec") || has_unit && is_integer))
        .then_some(name)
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

    const LISTED: &str = "\
| constant and file | value |
|---|---|
| `WAIT_MS`, `crates/a/src/one.rs` | 5 ms, or `SIGKILL` |
| `GRACE`, the same file | 1 s |
| wait for a peer | `POLL_NS`, `crates/a/src/two.rs` |
";
    const ONE: &str = "const WAIT_MS: u32 = 5;\nconst GRACE: Duration = Duration::from_secs(1);\n";

    fn errors(name: &str, text: &str) -> Vec<String> {
        let mut findings = Findings::default();
        Page::parse(LISTED).check(name, text, &mut findings);
        findings.errors.into_iter().map(|finding| finding.place).collect()
    }

    #[test]
    fn listed_lengths_pass() {
        assert!(errors("crates/a/src/one.rs", ONE).is_empty());
        assert!(errors("crates/a/src/two.rs", "const POLL_NS: u64 = 1;\nfutex_wait(word, 0, Some(1));").is_empty());
    }

    #[test]
    fn a_length_must_be_listed_with_its_own_file() {
        assert_eq!(errors("crates/a/src/one.rs", &format!("{ONE}const POLL_NS: u64 = 1;")), ["crates/a/src/one.rs:3"]);
        for line in ["pub const WAIT_MS: u32 = 5;", "futex_wait(word, 0, Some(20));", "start + Duration::from_secs(2)"]
        {
            assert_eq!(errors("crates/a/src/three.rs", line), ["crates/a/src/three.rs:1"], "{line}");
        }
    }

    #[test]
    fn a_row_must_not_outlive_its_constant() {
        assert_eq!(errors("crates/a/src/one.rs", "const WAIT_MS: u32 = 5;"), ["docs/internals/timeouts.md:4"]);
    }

    #[test]
    fn rates_flags_and_tests_need_no_row() {
        let text = "const READS_PER_MS: u32 = 8;\nconst MS_ASYNC: usize = 1;\nstatic COST_NS: AtomicU64 = AtomicU64::new(0);\n\
                    let first = Some(1);\n#[cfg(test)]\nmod tests {\nconst WAIT_MS: u32 = 5;";
        assert!(errors("crates/a/src/three.rs", text).is_empty());
    }
}
