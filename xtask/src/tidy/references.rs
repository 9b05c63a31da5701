//! References to files must not go stale: source paths in backticks, and relative links in documents.

use super::{Finding, Findings};
use std::path::Path;

/// Checks that each path in backticks that ends in the Rust extension is the whole or the end of one of the project's
/// `files`.
pub(super) fn check_source_paths(name: &str, text: &str, files: &[String], findings: &mut Findings) {
    let is_path = |word: &&str| {
        Path::new(word).extension().is_some_and(|extension| extension == "rs")
            && word.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "_-/.".contains(c))
    };
    let is_document = Path::new(name).extension().is_some_and(|extension| extension == "md");
    for (index, line) in text.lines().enumerate().filter(|(_, line)| is_document || line.trim_start().starts_with("//"))
    {
        for path in line.split('`').skip(1).step_by(2).filter(is_path) {
            if !files.iter().any(|file| Path::new(file).ends_with(path)) {
                findings.errors.push(Finding::new(format!("{name}:{}", index + 1), format!("there is no file {path}")));
            }
        }
    }
}

/// Checks that each relative link of the document `name` leads to a file or folder under `root`.
pub(super) fn check_links(name: &str, text: &str, root: &Path, findings: &mut Findings) {
    let folder = root.join(name).with_file_name("");
    for (index, line) in text.lines().enumerate() {
        let targets = line.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next());
        for target in targets.filter(|target| !target.contains("://") && !folder.join(target).exists()) {
            let what = format!("the link to {target} leads nowhere");
            findings.errors.push(Finding::new(format!("{name}:{}", index + 1), what));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Findings, check_links, check_source_paths};

    #[test]
    fn a_source_path_must_name_a_file() {
        let errors = |name: &str, text: &str| {
            let mut findings = Findings::default();
            check_source_paths(name, text, &["crates/program/rt/src/gate.rs".to_owned()], &mut findings);
            findings.errors.len()
        };
        assert_eq!(errors("a.md", "`crates/program/rt/src/gate.rs`, `gate.rs` and `src/*.rs`"), 0);
        assert_eq!(errors("a.md", "`rt/gate.rs` and `ate.rs`"), 2);
        assert_eq!(errors("a.rs", "/// See `gone.rs`."), 1);
    }

    #[test]
    fn a_relative_link_must_lead_to_a_file() {
        let mut findings = Findings::default();
        let text = "[a](../README.md#install) [b](#here) [c](https://example.org/) [d](gone.md)";
        check_links("docs/a.md", text, crate::run::root(), &mut findings);
        assert_eq!(findings.errors.len(), 1, "{:?}", findings.errors);
    }
}
