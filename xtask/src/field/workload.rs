//! Reads the list of workloads, and builds their programs and inputs. The list's header explains its keys.

use crate::run::{self, Failure, Outcome, at};
use serde::Deserialize;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// One entry of the list.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Workload {
    pub(super) name: String,
    pub(super) about: String,
    #[serde(default)]
    pub(super) packages: Vec<String>,
    #[serde(default)]
    pub(super) build: String,
    pub(super) command: String,
    pub(super) result: Option<String>,
    pub(super) rank: Option<u32>,
    pub(super) process: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct List {
    workload: Vec<Workload>,
}

/// The folder of the list and of the workloads' sources.
pub(super) fn sources() -> PathBuf {
    run::root().join("workloads/field")
}

/// The search path of all commands: the Rust toolchain and the system's programs, without a user's own wrappers.
pub(super) fn search_path() -> String {
    format!("{}:/usr/bin:/bin:/usr/local/bin", Path::new(env!("CARGO")).with_file_name("").display())
}

/// The workloads with these names, or all if there is no name.
pub(super) fn select(names: &[String]) -> Outcome<Vec<Workload>> {
    let path = sources().join("workloads.toml");
    let list = toml::from_str::<List>(&run::read(&path)?);
    let mut workloads = list.map_err(|error| Failure::Other(format!("read {}: {error}", path.display())))?.workload;
    let known: Vec<&str> = workloads.iter().map(|workload| workload.name.as_str()).collect();
    if let Some(name) = names.iter().find(|name| !known.contains(&name.as_str())) {
        return Err(Failure::Other(format!("field: there is no workload {name}; choose from {}", known.join(" "))));
    }
    workloads.retain(|workload| names.is_empty() || names.contains(&workload.name));
    Ok(workloads)
}

impl Workload {
    /// Builds the workload into `folder/work`. Nothing of an earlier run is kept, since a killed one may have damaged it.
    pub(super) fn build(&self, folder: &Path) -> Outcome {
        println!("field: building {}", self.name);
        run::recreate(folder)?;
        let work = folder.join("work");
        fs::create_dir(&work).map_err(at(&work))?;
        let mut shell = Command::new("sh");
        shell.args(["-ec", &self.build]).current_dir(work).env("SOURCES", sources()).env("PATH", search_path());
        // With other settings than the runs have, `cargo test` would compile again in the first of them.
        for name in ["CARGO_TARGET_DIR", "CARGO_INCREMENTAL", "RUSTFLAGS"] {
            shell.env_remove(name);
        }
        run::output_of(&mut shell).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::select;
    use crate::run;

    #[test]
    fn the_report_has_one_row_for_each_workload() {
        let report = run::read(&run::root().join(crate::field::REPORT)).unwrap();
        for workload in select(&[]).unwrap() {
            let rows = report.matches(&format!("\n| {} |", workload.name)).count();
            assert_eq!(rows, 1, "{}: run `cargo xtask field`", workload.name);
        }
    }

    #[test]
    fn names_select_workloads() {
        assert_eq!(select(&["java".to_owned()]).unwrap().len(), 1);
        assert!(select(&["jva".to_owned()]).unwrap_err().to_string().contains("no workload jva; choose from "));
    }
}
