//! The suites of `workloads/hunt/suites.toml`, and their preparation.

use super::Result;
use crate::run;
use serde::Deserialize;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

const TABLE: &str = include_str!("../../../../workloads/hunt/suites.toml");
const FETCH: &str = include_str!("../../../../workloads/hunt/fetch.sh");

pub(super) static SUITES: LazyLock<Vec<Suite>> =
    LazyLock::new(|| toml::from_str::<Table>(TABLE).expect("a test parses the table").suite);

#[derive(Deserialize)]
struct Table {
    suite: Vec<Suite>,
}

/// An entry of the table, whose first lines explain the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Suite {
    pub(super) name: String,
    pub(super) language: String,
    package: String,
    pub(super) version: String,
    prepare: String,
    pub(super) command: String,
    pub(super) binary: Option<String>,
}

impl Suite {
    /// Returns its folder.
    pub(super) fn prepare(&self) -> Result<PathBuf> {
        prepare(&self.name, &self.package, &self.version, &self.prepare)
    }
}

/// Downloads and builds a package by these `steps`, unless that is done already. Returns the folder, which has this `name`.
pub(super) fn prepare(name: &str, package: &str, version: &str, steps: &str) -> Result<PathBuf> {
    let folder = run::target_folder()?.join("hunt-suites").join(name);
    let script = format!("PACKAGE={package}\nVERSION={version}\n{FETCH}\n{steps}");
    let stamp = folder.join(".prepared");
    if fs::read_to_string(&stamp).is_ok_and(|earlier| earlier == script) {
        return Ok(folder);
    }
    eprintln!("preparing {name}");
    run::recreate(&folder)?;
    let status = Command::new("sh").args(["-ec", &script]).current_dir(&folder).stdout(std::io::stderr()).status()?;
    if !status.success() {
        return Err(format!("could not prepare {name} in {}: {status}", folder.display()).into());
    }
    fs::write(stamp, script)?;
    Ok(folder)
}

#[cfg(test)]
mod tests {
    use super::SUITES;
    use std::collections::BTreeSet;

    #[test]
    fn the_table_has_two_suites_in_each_language() {
        for language in ["C", "Rust", "Go", "Python", "node", "Java"] {
            assert!(SUITES.iter().filter(|suite| suite.language == language).count() >= 2, "{language}");
        }
    }

    #[test]
    fn a_name_selects_one_suite_or_part() {
        let names = super::super::names();
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
    }
}
