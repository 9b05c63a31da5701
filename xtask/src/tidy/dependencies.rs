//! Which crate may depend on which, and under which licences. The rules read `cargo metadata`.

use super::{Finding, Findings};
use crate::run::{self, Failure, Outcome};
use cargo_metadata::{Dependency, DependencyKind, Metadata};
use std::collections::BTreeMap;
use std::path::Path;

/// Where a crate's code runs. Its folder says so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Group {
    /// In the recorded process.
    Program,
    /// In the `relive` process.
    Launcher,
    /// In both.
    Shared,
    /// In users' own programs, which link it.
    Published,
    /// Only in tests and developer commands.
    Development,
}

/// Each folder of crates, with its crates from the lowest to the highest. A crate may use only those before it, and the
/// launcher none of the program.
const FOLDERS: &[(&str, Group, &str)] = &[
    ("crates/", Group::Published, "interface tape sync rpc"),
    ("crates/shared/", Group::Shared, "order syscall-table mpi-table trace sys eventlog patch output-copy"),
    ("crates/program/", Group::Program, "heap strategy happens-before dbi accesses rt rt-races rt-eventlog rt-mpi"),
    ("crates/program/fronts/", Group::Program, "start library preload"),
    (
        "crates/launcher/",
        Group::Launcher,
        "spool libc-table go-tables debuginfo sources processes confinement languages race-reports timeline store binaries \
         control-block library-session mpi session checkpoints analyses why search scrub logpoints dump runners hunt \
         json gdb",
    ),
    ("crates/", Group::Launcher, "cli"),
    ("crates/dev/", Group::Development, "testing-macro testing"),
    ("", Group::Development, "xtask"),
];

/// The only crates from outside that may run in a recorded process. None needs `std` or libc.
const IN_PROGRAM: &[&str] = &["hashbrown", "iced-x86", "linux-raw-sys"];

/// These crates must stay understandable alone, so they use only the listed ones.
const INDEPENDENT: &[(&str, &[&str])] = &[
    ("relive-order", &[]),
    ("relive-heap", &[]),
    ("relive-strategy", &[]),
    ("relive-interface", &[]),
    ("relive-tape", &[]),
    ("relive-sync", &["relive-interface"]),
    ("relive-sys", &["linux-raw-sys"]),
    ("relive-patch", &["relive-sys"]),
    ("relive-dbi", &["relive-sys", "iced-x86"]),
    ("relive-start", &["relive-trace", "relive-sys", "relive-patch"]),
    ("relive-library", &["relive-interface", "relive-tape", "relive-sys", "relive-eventlog", "relive-output-copy"]),
];

/// The most lines in the `src` folder of a crate of the launcher. A larger crate has more than one job.
const LAUNCHER_LINES_MAX: usize = 10_000;

/// Only the binary turns errors into text without a type.
const ONLY_CLI: &[&str] = &["anyhow", "eyre", "color-eyre"];

/// A crate's place in [`FOLDERS`].
#[derive(Clone, Copy)]
struct Place {
    group: Group,
    rank: usize,
}

impl Place {
    fn of(folder: &Path) -> Option<Self> {
        let mut rank = 0;
        for &(parent, group, names) in FOLDERS {
            for name in names.split(' ') {
                if folder == run::root().join(parent).join(name) {
                    return Some(Self { group, rank });
                }
                rank += 1;
            }
        }
        None
    }

    fn may_use(self, other: Self) -> bool {
        other.rank < self.rank && (self.group, other.group) != (Group::Launcher, Group::Program)
    }
}

/// The part of `deny.toml` that tidy reads; cargo-deny reads it all.
#[derive(serde::Deserialize)]
struct Deny {
    licenses: Licences,
    bans: Bans,
}

#[derive(serde::Deserialize)]
struct Licences {
    allow: Vec<String>,
}

#[derive(serde::Deserialize)]
struct Bans {
    #[serde(default)]
    skip: Vec<Skip>,
}

#[derive(serde::Deserialize)]
struct Skip {
    #[serde(rename = "crate")]
    name: String,
}

/// Holds `metadata` against these rules and against `deny`, the text of `deny.toml`.
pub(super) fn check(metadata: &Metadata, deny: &str, findings: &mut Findings) -> Outcome {
    for package in metadata.workspace_packages() {
        let name = package.name.as_str();
        let folder = package.manifest_path.with_file_name("").into_std_path_buf();
        let Some(place) = Place::of(&folder) else {
            let what = "a crate in no group: list it in xtask/src/tidy/dependencies.rs";
            findings.errors.push(Finding::new(package.manifest_path.as_str(), what));
            continue;
        };
        if place.group == Group::Launcher {
            check_size(&folder.join("src"), findings)?;
        }
        for dependency in &package.dependencies {
            if let Some(why) = objection(name, place, dependency) {
                let what = format!("uses {}: {why}", dependency.name);
                findings.errors.push(Finding::new(format!("{name}'s Cargo.toml"), what));
            }
        }
    }
    let deny: Deny = toml::from_str(deny).map_err(|e| Failure::Other(format!("deny.toml: {e}")))?;
    licences(metadata, &deny.licenses.allow, findings);
    duplicates(metadata, &deny.bans.skip, findings);
    Ok(())
}

/// Holds the files under `sources` against [`LAUNCHER_LINES_MAX`].
fn check_size(sources: &Path, findings: &mut Findings) -> Outcome {
    let mut lines = 0;
    for file in super::files(sources)? {
        lines += run::read(&file)?.lines().count();
    }
    if lines > LAUNCHER_LINES_MAX {
        let what = format!("{lines} lines, at most {LAUNCHER_LINES_MAX}: move one of its jobs to a crate of its own");
        findings.errors.push(Finding::new(sources.to_string_lossy(), what));
    }
    Ok(())
}

/// What is wrong with one dependency, if anything is.
fn objection(user: &str, place: Place, dependency: &Dependency) -> Option<&'static str> {
    let name = dependency.name.as_str();
    if ONLY_CLI.contains(&name) && user != "relive" {
        return Some("only the binary does; give the error a type");
    }
    if name == "nix" && place.group == Group::Launcher {
        return Some("the launcher uses rustix, and crates/launcher/processes/src/syscalls.rs for the rest");
    }
    // A model checker stands in for the primitives only under `--cfg loom`; nothing that ships links it.
    let is_model = dependency.target.as_ref().is_some_and(|target| target.to_string() == "cfg(loom)");
    let is_of_reader = user == "relive-trace" && dependency.optional;
    if dependency.kind != DependencyKind::Normal || is_model || is_of_reader {
        return None;
    }
    if INDEPENDENT.iter().any(|(package, allowed)| *package == user && !allowed.contains(&name)) {
        return Some("xtask/src/tidy/dependencies.rs lists all that this crate may use");
    }
    let is_in_program = matches!(place.group, Group::Program | Group::Shared);
    let Some(folder) = &dependency.path else {
        return (is_in_program && !IN_PROGRAM.contains(&name)).then_some("it would run inside the recorded program");
    };
    let is_full_trace = name == "relive-trace" && (dependency.uses_default_features || !dependency.features.is_empty());
    if is_in_program && (is_full_trace || ["relive-sync", "relive-rpc"].contains(&name)) {
        return Some("that needs std, and the runtime has none");
    }
    let is_allowed = Place::of(folder.as_std_path()).is_some_and(|other| place.may_use(other));
    (!is_allowed).then_some("that crate runs in the other process, or is above this one; see ARCHITECTURE.md")
}

fn licences(metadata: &Metadata, allowed: &[String], findings: &mut Findings) {
    let allows = |req: &spdx::LicenseReq| allowed.iter().any(|a| *a == req.to_string());
    for package in &metadata.packages {
        let place = format!("{} {}", package.name, package.version);
        // Older crates write a slash where SPDX wants OR.
        let text = package.license.clone().unwrap_or_default().replace('/', " OR ");
        match spdx::Expression::parse(&text) {
            Ok(expression) if expression.evaluate(allows) => {}
            Ok(_) => findings.errors.push(Finding::new(place, format!("licence {text}: not among deny.toml's"))),
            Err(_) => findings.errors.push(Finding::new(place, format!("licence `{text}`: not an SPDX expression"))),
        }
    }
}

fn duplicates(metadata: &Metadata, skip: &[Skip], findings: &mut Findings) {
    let mut versions: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for package in &metadata.packages {
        versions.entry(package.name.as_str()).or_default().push(package.version.to_string());
    }
    for (name, versions) in versions.into_iter().filter(|(_, v)| v.len() > 1) {
        let skipped = skip.iter().any(|s| s.name == name || s.name.starts_with(&format!("{name}@")));
        if !skipped {
            let what = format!("in {} versions: {}", versions.len(), versions.join(", "));
            findings.warnings.push(Finding::new(name, what));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Findings, LAUNCHER_LINES_MAX, Place, check_size, objection};
    use crate::run;

    /// `user` and `used` are folders in `crates`. A name that is no such folder stands for a crate from outside.
    fn is_allowed(user: &str, used: &str, features: &[&str]) -> bool {
        let folder = |name| run::root().join("crates").join(name);
        let package = |name: &str| format!("relive-{}", name.rsplit('/').next().unwrap());
        let path = Some(folder(used)).filter(|path| path.exists());
        let dependency = serde_json::json!({
            "name": if path.is_some() { package(used) } else { used.to_owned() },
            "req": "*", "kind": null, "optional": false, "uses_default_features": false, "features": features, "path": path,
        });
        let place = Place::of(&folder(user)).unwrap();
        objection(&package(user), place, &serde_json::from_value(dependency).unwrap()).is_none()
    }

    #[test]
    fn the_program_and_the_launcher_meet_only_in_shared_crates() {
        for (user, used) in
            [("program/rt", "shared/trace"), ("launcher/gdb", "shared/trace"), ("launcher/gdb", "serde")]
        {
            assert!(is_allowed(user, used, &[]), "{user} {used}");
        }
        let forbidden = [
            ("program/rt", "launcher/spool"),
            ("launcher/hunt", "program/strategy"),
            ("shared/eventlog", "program/heap"),
            ("shared/eventlog", "serde"),
            ("rpc", "shared/order"),
            ("cli", "dev/testing"),
            ("launcher/hunt", "launcher/gdb"),
            ("program/dbi", "shared/trace"),
        ];
        for (user, used) in forbidden {
            assert!(!is_allowed(user, used, &[]), "{user} {used}");
        }
        assert!(!is_allowed("program/rt", "shared/trace", &["std"]));
    }

    #[test]
    fn the_lines_of_all_modules_count_towards_the_size_of_a_crate() {
        let sources = tempfile::tempdir().unwrap();
        let errors = || {
            let mut findings = Findings::default();
            check_size(sources.path(), &mut findings).unwrap();
            findings.errors.len()
        };
        std::fs::write(sources.path().join("lib.rs"), "\n".repeat(LAUNCHER_LINES_MAX)).unwrap();
        assert_eq!(errors(), 0);
        std::fs::create_dir(sources.path().join("inner")).unwrap();
        std::fs::write(sources.path().join("inner/more.rs"), "\n").unwrap();
        assert_eq!(errors(), 1);
    }
}
