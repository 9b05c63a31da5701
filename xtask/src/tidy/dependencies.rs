//! Which crate may depend on which, and under which licences. The rules read `cargo metadata`.

use super::{Finding, Findings};
use crate::run::{Failure, Outcome};
use cargo_metadata::{DependencyKind, Metadata, Package};
use std::collections::BTreeMap;
use std::path::Path;

/// What a crate of the workspace may use.
struct Rule {
    package: &'static str,
    /// Crates of the workspace.
    workspace: &'static [&'static str],
    /// Crates from outside that are not optional; `None` where the choice is free.
    outside: Option<&'static [&'static str]>,
}

/// A crate that is not here is an error until it gets a rule.
///
/// Fronts and runtime never see the [`LAUNCHER`], and it never sees them: one
/// side lives in the recorded process, the other starts it. `order`, `trace`'s
/// encoder, the runtime and the preloaded library link nothing from outside,
/// because whatever they link runs inside the recorded program. The translator
/// runs there, too: of outside crates it has the decoder alone.
const RULES: &[Rule] = &[
    Rule { package: "relive-order", workspace: &[], outside: Some(&[]) },
    Rule { package: "relive-spool", workspace: &[], outside: None },
    Rule { package: "relive-trace", workspace: &["relive-order", "relive-spool", "relive-tape"], outside: Some(&[]) },
    Rule { package: "relive-libc-table", workspace: &[], outside: Some(&[]) },
    Rule { package: "relive-syscall-table", workspace: &[], outside: Some(&[]) },
    Rule { package: "relive-mpi-table", workspace: &[], outside: Some(&[]) },
    Rule { package: "relive-heap", workspace: &[], outside: Some(&[]) },
    Rule { package: "relive-strategy", workspace: &[], outside: Some(&[]) },
    // Only constants come from `linux-raw-sys`, so it adds no code to the recorded program.
    Rule { package: "relive-sys", workspace: &[], outside: Some(&["linux-raw-sys"]) },
    Rule { package: "relive-patch", workspace: &["relive-sys"], outside: Some(&[]) },
    Rule { package: "relive-dbi", workspace: &["relive-sys"], outside: Some(&["iced-x86"]) },
    Rule { package: "relive-happens-before", workspace: &["relive-order", "relive-sys"], outside: None },
    Rule {
        package: "relive-accesses",
        workspace: &["relive-dbi", "relive-happens-before"],
        outside: Some(&["iced-x86"]),
    },
    Rule { package: "relive-race-reports", workspace: &["relive-trace", "relive-sys", "relive-patch"], outside: None },
    Rule { package: "relive-eventlog", workspace: &["relive-sys", "relive-tape"], outside: Some(&[]) },
    Rule {
        package: "relive-timeline",
        workspace: &[
            "relive-syscall-table",
            "relive-eventlog",
            "relive-race-reports",
            "relive-languages",
            "relive-interface",
            "relive-mpi-table",
            "relive-trace",
        ],
        outside: None,
    },
    Rule {
        package: "relive-rt",
        workspace: &[
            "relive-syscall-table",
            "relive-dbi",
            "relive-heap",
            "relive-order",
            "relive-patch",
            "relive-strategy",
            "relive-sys",
            "relive-trace",
        ],
        outside: Some(&[]),
    },
    Rule {
        package: "relive-rt-races",
        workspace: &[
            "relive-accesses",
            "relive-syscall-table",
            "relive-dbi",
            "relive-order",
            "relive-patch",
            "relive-happens-before",
            "relive-rt",
            "relive-sys",
            "relive-trace",
        ],
        outside: Some(&[]),
    },
    Rule {
        package: "relive-rt-eventlog",
        workspace: &[
            "relive-syscall-table",
            "relive-dbi",
            "relive-eventlog",
            "relive-order",
            "relive-patch",
            "relive-rt",
            "relive-sys",
            "relive-trace",
        ],
        outside: Some(&["iced-x86"]),
    },
    Rule {
        package: "relive-rt-mpi",
        workspace: &[
            "relive-eventlog",
            "relive-mpi-table",
            "relive-order",
            "relive-patch",
            "relive-rt",
            "relive-rt-eventlog",
            "relive-strategy",
            "relive-sys",
            "relive-trace",
        ],
        outside: Some(&[]),
    },
    Rule {
        package: "relive-preload",
        workspace: &[
            "relive-order",
            "relive-trace",
            "relive-libc-table",
            "relive-sys",
            "relive-patch",
            "relive-rt",
            "relive-rt-eventlog",
            "relive-rt-mpi",
            "relive-rt-races",
            "relive-interface",
        ],
        outside: Some(&[]),
    },
    Rule { package: "relive-interface", workspace: &[], outside: Some(&[]) },
    Rule { package: "relive-tape", workspace: &[], outside: Some(&[]) },
    Rule {
        package: "relive-library",
        workspace: &["relive-interface", "relive-tape", "relive-sys", "relive-eventlog"],
        outside: Some(&[]),
    },
    // Users' programs link these two, so they must not pull in a runtime or the launcher.
    Rule { package: "relive-sync", workspace: &["relive-interface"], outside: Some(&[]) },
    Rule { package: "relive-rpc", workspace: &["relive-interface", "relive-sync", "relive-tape"], outside: None },
    Rule {
        package: "relive-start",
        workspace: &["relive-order", "relive-trace", "relive-sys", "relive-patch"],
        outside: Some(&[]),
    },
    Rule {
        package: "relive-processes",
        workspace: &["relive-trace", "relive-sys", "relive-patch", "relive-race-reports"],
        outside: None,
    },
    Rule {
        package: "relive-store",
        workspace: &[
            "relive-order",
            "relive-trace",
            "relive-mpi-table",
            "relive-sys",
            "relive-race-reports",
            "relive-eventlog",
            "relive-timeline",
            "relive-processes",
        ],
        outside: None,
    },
    Rule {
        package: "relive-binaries",
        workspace: &[
            "relive-trace",
            "relive-libc-table",
            "relive-sys",
            "relive-patch",
            "relive-race-reports",
            "relive-processes",
        ],
        outside: None,
    },
    Rule {
        package: "relive-control-block",
        workspace: &[
            "relive-trace",
            "relive-sys",
            "relive-patch",
            "relive-race-reports",
            "relive-processes",
            "relive-store",
            "relive-binaries",
        ],
        outside: None,
    },
    Rule {
        package: "relive-session",
        workspace: &[
            "relive-order",
            "relive-trace",
            "relive-syscall-table",
            "relive-mpi-table",
            "relive-sys",
            "relive-race-reports",
            "relive-processes",
            "relive-store",
            "relive-binaries",
            "relive-control-block",
        ],
        outside: None,
    },
    Rule {
        package: "relive-checkpoints",
        workspace: &[
            "relive-trace",
            "relive-sys",
            "relive-race-reports",
            "relive-processes",
            "relive-store",
            "relive-control-block",
            "relive-session",
        ],
        outside: None,
    },
    Rule { package: "relive-languages", workspace: &["relive-race-reports"], outside: None },
    Rule {
        package: "relive-hunt",
        workspace: &[
            "relive-syscall-table",
            "relive-languages",
            "relive-sys",
            "relive-trace",
            "relive-race-reports",
            "relive-timeline",
            "relive-processes",
            "relive-store",
            "relive-session",
            "relive-checkpoints",
            "relive-analyses",
            "relive-strategy",
        ],
        outside: None,
    },
    Rule {
        package: "relive-analyses",
        workspace: &[
            "relive-languages",
            "relive-sys",
            "relive-order",
            "relive-trace",
            "relive-race-reports",
            "relive-timeline",
            "relive-processes",
            "relive-store",
            "relive-binaries",
            "relive-session",
            "relive-checkpoints",
        ],
        outside: None,
    },
    Rule {
        package: "relive-gdb",
        workspace: &[
            "relive-timeline",
            "relive-order",
            "relive-trace",
            "relive-sys",
            "relive-race-reports",
            "relive-processes",
            "relive-store",
            "relive-control-block",
            "relive-session",
            "relive-checkpoints",
        ],
        outside: None,
    },
    Rule {
        package: "relive-library-session",
        workspace: &["relive-trace", "relive-tape", "relive-processes", "relive-store", "relive-control-block"],
        outside: None,
    },
    Rule {
        package: "relive",
        workspace: &[
            "relive-order",
            "relive-trace",
            "relive-libc-table",
            "relive-syscall-table",
            "relive-sys",
            "relive-processes",
            "relive-store",
            "relive-binaries",
            "relive-control-block",
            "relive-session",
            "relive-checkpoints",
            "relive-analyses",
            "relive-hunt",
            "relive-gdb",
            "relive-library-session",
            "relive-tape",
            "relive-race-reports",
            "relive-languages",
            "relive-timeline",
        ],
        outside: None,
    },
    Rule { package: "relive-testing", workspace: &["relive-testing-macro"], outside: None },
    Rule { package: "relive-testing-macro", workspace: &[], outside: Some(&[]) },
    Rule { package: "xtask", workspace: &["relive-trace"], outside: None },
];

/// The crates of the launcher, lowest first.
const LAUNCHER: &[&str] = &[
    "relive-processes",
    "relive-store",
    "relive-binaries",
    "relive-control-block",
    "relive-session",
    "relive-checkpoints",
    "relive-analyses",
    "relive-hunt",
    "relive-gdb",
    "relive-library-session",
    "relive",
];

/// The most lines in the `src` folder of one of those. A larger crate has more than one job.
const LAUNCHER_LINES_MAX: usize = 10_000;

/// Only the binary turns errors into text without a type.
const ONLY_CLI: &[&str] = &["anyhow", "eyre", "color-eyre"];

/// Crates whose use of `trace` must leave its `std` feature off.
const WITHOUT_STD: &[&str] = &["relive-rt", "relive-preload", "relive-start"];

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

/// Holds `metadata` against [`RULES`] and against `deny`, the text of `deny.toml`.
pub(super) fn check(metadata: &Metadata, deny: &str, findings: &mut Findings) -> Outcome {
    let members: Vec<&Package> = metadata.workspace_packages();
    for package in &members {
        let name = package.name.as_str();
        let Some(rule) = RULES.iter().find(|r| r.package == name) else {
            let what = "a crate without a rule: say in xtask/src/tidy/dependencies.rs what it may use";
            findings.errors.push(Finding::new(package.manifest_path.as_str(), what));
            continue;
        };
        if LAUNCHER.contains(&name) {
            check_size(package.manifest_path.with_file_name("src").as_std_path(), findings)?;
        }
        for dependency in &package.dependencies {
            let is_member = members.iter().any(|m| m.name.as_str() == dependency.name);
            if let Some(what) = verdict(rule, dependency, is_member) {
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
        lines += crate::run::read(&file)?.lines().count();
    }
    if lines > LAUNCHER_LINES_MAX {
        let what = format!("{lines} lines, at most {LAUNCHER_LINES_MAX}: move one of its jobs to a crate of its own");
        findings.errors.push(Finding::new(sources.to_string_lossy(), what));
    }
    Ok(())
}

/// What is wrong with one dependency, if anything is.
fn verdict(rule: &Rule, dependency: &cargo_metadata::Dependency, is_member: bool) -> Option<String> {
    let name = dependency.name.as_str();
    if ONLY_CLI.contains(&name) && rule.package != "relive" {
        return Some(format!("uses {name}: only the binary does; give the error a type"));
    }
    if name == "nix" && LAUNCHER.contains(&rule.package) {
        return Some(
            "uses nix: the launcher uses rustix, and crates/launcher/processes/src/syscalls.rs for the rest".to_owned(),
        );
    }
    // A model checker stands in for the primitives only under `--cfg loom`; nothing that ships links it.
    let model = dependency.target.as_ref().is_some_and(|target| target.to_string() == "cfg(loom)");
    if dependency.kind != DependencyKind::Normal || model {
        return None;
    }
    if is_member && !rule.workspace.contains(&name) {
        return Some(format!("uses {name}: the table in xtask/src/tidy/dependencies.rs does not allow it"));
    }
    if name == "relive-trace" && WITHOUT_STD.contains(&rule.package) {
        let with_std = dependency.uses_default_features || dependency.features.iter().any(|f| f == "std");
        return with_std.then(|| "uses relive-trace with std: the recorded process has none".to_owned());
    }
    let outside = rule.outside?;
    (!is_member && !dependency.optional && !outside.contains(&name))
        .then(|| format!("uses {name}: this crate links nothing from outside the workspace"))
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
    use super::{Findings, LAUNCHER, LAUNCHER_LINES_MAX, RULES, check_size};

    fn allowed(name: &str) -> &'static [&'static str] {
        RULES.iter().find(|rule| rule.package == name).expect("a rule").workspace
    }

    #[test]
    fn neither_side_of_the_process_border_sees_the_other() {
        for launcher in LAUNCHER {
            assert!(!allowed("relive-preload").contains(launcher));
            assert!(!allowed("relive-rt").contains(launcher));
            assert!(!allowed(launcher).contains(&"relive-rt"));
        }
        assert!(allowed("relive-order").is_empty());
    }

    #[test]
    fn only_the_binary_uses_the_debuggers() {
        let users = RULES.iter().filter(|rule| rule.workspace.contains(&"relive-gdb"));
        assert_eq!(users.map(|rule| rule.package).collect::<Vec<_>>(), ["relive"]);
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
