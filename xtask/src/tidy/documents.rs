//! Rules for documents and lists that must keep up with the code.

use super::{Finding, Findings};

/// The most bytes of ARCHITECTURE.md. Details belong in `docs/internals/`.
const MAP_BYTES_MAX: usize = 12_000;

/// Checks that the code map is short and names every crate and its group.
pub(super) fn check_map(map: &str, folders: &[String], findings: &mut Findings) {
    if map.len() > MAP_BYTES_MAX {
        let what = format!("{} bytes, at most {MAP_BYTES_MAX}: move details to docs/internals", map.len());
        findings.errors.push(Finding::new("ARCHITECTURE.md", what));
    }
    for folder in folders {
        let (group, name) = folder.rsplit_once('/').unwrap_or(("", folder));
        if !map.contains(group) || !map.contains(&format!("`{name}`")) {
            findings.errors.push(Finding::new("ARCHITECTURE.md", format!("the code map does not name {folder}")));
        }
    }
}

/// Checks that a list of known failures is sorted and gives each one's reason.
pub(super) fn check_known_failures(name: &str, text: &str, findings: &mut Findings) {
    let mut previous = "";
    for (index, line) in text.lines().enumerate().filter(|(_, l)| !l.starts_with('#') && !l.is_empty()) {
        let place = format!("{name}:{}", index + 1);
        let (case, reason) = line.rsplit_once('\t').unwrap_or((line, ""));
        if reason.trim().len() < 20 {
            findings.errors.push(Finding::new(&place, "name, a tab, and the reason why it can't work"));
        }
        if case <= previous {
            findings.errors.push(Finding::new(&place, "the list is sorted by name, each once"));
        }
        previous = case;
    }
}

/// The GitHub workflows.
pub(crate) const WORKFLOWS: [&str; 3] =
    [".github/workflows/ci.yml", ".github/workflows/release.yml", ".github/workflows/nightly.yml"];

/// Checks that the workflow builds with `rust-version`. Only a build with that compiler shows that the version is true.
pub(super) fn check_workflow(name: &str, text: &str, findings: &mut Findings) {
    let image = concat!("image: rust:", env!("CARGO_PKG_RUST_VERSION"), "-");
    if !text.contains(image) {
        findings.errors.push(Finding::new(name, format!("must use the rust-version of Cargo.toml: `{image}…`")));
    }
}

#[cfg(test)]
mod tests {
    use super::{Findings, check_known_failures, check_map};

    #[test]
    fn the_workflow_may_not_use_a_newer_compiler() {
        let mut findings = Findings::default();
        super::check_workflow("ci.yml", "image: rust:latest", &mut findings);
        assert_eq!(findings.errors.len(), 1);
    }

    #[test]
    fn a_crate_missing_on_the_map_is_found() {
        let mut findings = Findings::default();
        check_map("`crates` has `a`", &["crates/a".into(), "crates/b".into()], &mut findings);
        assert_eq!(findings.errors.len(), 1);
    }

    #[test]
    fn a_long_map_is_found() {
        let mut findings = Findings::default();
        check_map(&"x".repeat(super::MAP_BYTES_MAX + 1), &[], &mut findings);
        assert_eq!(findings.errors.len(), 1);
    }

    #[test]
    fn known_failures_are_sorted_and_have_reasons() {
        let errors = |text: &str| {
            let mut findings = Findings::default();
            check_known_failures("x", text, &mut findings);
            findings.errors.len()
        };
        let reason = "spins on an atomic between two recorded operations";
        assert_eq!(errors(&format!("# list\na\t{reason}\nb\t{reason}\n")), 0);
        assert_eq!(errors(&format!("b\t{reason}\na\t{reason}\n")), 1);
        assert_eq!(errors("a\n"), 1);
    }
}
