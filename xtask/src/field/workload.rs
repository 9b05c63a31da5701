//! Reads the list of workloads, and builds their programs and inputs. The list's header explains its keys.

use crate::run::{self, Failure, Outcome, at};
use crate::setup::conda;
use serde::Deserialize;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The file in which a complete build leaves its commands.
const STAMP: &str = "built";

/// One entry of the list.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Workload {
    pub(super) name: String,
    pub(super) about: String,
    #[serde(default)]
    pub(super) packages: Vec<String>,
    #[serde(default)]
    pub(super) conda: Vec<String>,
    #[serde(default)]
    pub(super) build: String,
    pub(super) command: String,
    pub(super) result: Option<String>,
    pub(super) rank: Option<u32>,
    pub(super) process: Option<String>,
    #[serde(default)]
    pub(super) parallel: bool,
    pub(super) long: Long,
    /// The size that `command` and `result` belong to.
    #[serde(skip)]
    pub(super) size: Size,
}

/// What the long size of a workload adds or replaces.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Long {
    #[serde(default)]
    pub(super) packages: Vec<String>,
    #[serde(default)]
    pub(super) build: String,
    pub(super) command: String,
    pub(super) result: Option<String>,
}

/// How much work a workload does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Size {
    #[default]
    Short,
    Long,
}

impl Size {
    pub(super) const ALL: [Self; 2] = [Self::Short, Self::Long];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Short => "short",
            Self::Long => "long",
        }
    }

    /// The limit of a native run, a recording and a replay. A step that reaches its limit has failed.
    pub(super) fn limit(self) -> Duration {
        match self {
            Self::Short => Duration::from_mins(1),
            Self::Long => Duration::from_mins(3),
        }
    }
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
    /// This entry of the list in the given size.
    pub(super) fn in_size(&self, size: Size) -> Self {
        let mut sized = Self { size, ..self.clone() };
        if size == Size::Long {
            sized.packages.extend_from_slice(&self.long.packages);
            sized.command.clone_from(&self.long.command);
            sized.result = self.long.result.clone().or(sized.result);
        }
        sized
    }

    /// Whether `folder` has a complete build by today's commands. That of the long size serves the short one too.
    pub(super) fn is_built(&self, folder: &Path) -> bool {
        fs::read_to_string(folder.join(STAMP)).is_ok_and(|stamp| stamp.starts_with(&self.stamp()))
    }

    /// Builds the workload into `folder/work`. Nothing of an earlier run is kept, since a killed one may have damaged it.
    pub(super) fn build(&self, folder: &Path) -> Outcome {
        println!("field: building {}", self.name);
        run::recreate(folder)?;
        let work = folder.join("work");
        fs::create_dir(&work).map_err(at(&work))?;
        if !self.conda.is_empty() {
            conda::install(&folder.join("packages"), &self.conda.iter().map(String::as_str).collect::<Vec<_>>())?;
        }
        for script in self.scripts() {
            let mut shell = Command::new("sh");
            shell.args(["-ec", script]).current_dir(&work).env("SOURCES", sources()).env("PATH", search_path());
            // With other settings than the runs have, `cargo test` would compile again in the first of them.
            for name in ["CARGO_TARGET_DIR", "CARGO_INCREMENTAL", "RUSTFLAGS"] {
                shell.env_remove(name);
            }
            run::output_of(&mut shell)?;
        }
        let stamp = folder.join(STAMP);
        fs::write(&stamp, self.stamp()).map_err(at(&stamp))
    }

    fn scripts(&self) -> Vec<&str> {
        match self.size {
            Size::Short => vec![&self.build],
            Size::Long => vec![&self.build, &self.long.build],
        }
    }

    fn stamp(&self) -> String {
        self.scripts().join("\n\n") + "\n\n"
    }
}

#[cfg(test)]
mod tests {
    use super::{Long, Size, Workload, select};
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
    fn only_the_long_size_builds_its_inputs() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let long = Long { build: "cp small big".to_owned(), ..Long::default() };
        let short = Workload { build: "touch small".to_owned(), long, ..Workload::default() };
        let long = short.in_size(Size::Long);
        let state = || (short.is_built(folder), long.is_built(folder), folder.join("work/big").exists());
        assert_eq!(state(), (false, false, false));
        short.build(folder).unwrap();
        assert_eq!(state(), (true, false, false));
        long.build(folder).unwrap();
        assert_eq!(state(), (true, true, true));
        let broken = Workload { build: "false".to_owned(), ..Workload::default() };
        assert!(broken.build(folder).is_err());
        assert!(!broken.is_built(folder));
    }

    #[test]
    fn names_select_workloads() {
        assert_eq!(select(&["java".to_owned()]).unwrap().len(), 1);
        assert!(select(&["jva".to_owned()]).unwrap_err().to_string().contains("no workload jva; choose from "));
    }
}
