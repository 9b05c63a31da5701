//! Packages the extension for VS Code with Microsoft's vsce, and checks the package.
//!
//! `editors/package.json` lists the files and has vsce's options, so the test in a real editor packages the same.

use super::check::expect;
use super::{Result, output_of, recreate};
use crate::run;
use crate::setup::web;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The files of `editors` that the package must have, besides its manifest and its scripts.
const FILES: [&str; 4] = ["gdb_step_back.py", "commands.gdb", "LICENSE-MIT", "LICENSE-APACHE"];

/// Writes the package into `folder`, and returns its path. It gets relive's `version`. Needs [`web::install_vsce`].
pub(super) fn build(version: &str, folder: &Path) -> Result<PathBuf> {
    let package = folder.join(format!("relive-{version}.vsix"));
    let mut vsce = web::vsce();
    vsce.args(["package", version, "--no-update-package-json", "--no-git-tag-version", "--out"]).arg(&package);
    output_of(vsce.current_dir(run::root().join("editors")))?;
    Ok(package)
}

/// Unpacks `package` in the scratch folder `folder`, compares it with the sources, and runs its debug adapter.
pub(super) fn check(package: &Path, version: &str, folder: &Path) -> Result {
    recreate(folder)?;
    run::step(Command::new("unzip").arg("-q").arg(package).arg("-d").arg(folder))?;
    let (sources, unpacked) = (run::root().join("editors"), folder.join("extension"));
    let scripts = super::files_under(&sources)?.into_iter().filter(|it| it.extension().is_some_and(|it| it == "cjs"));
    for file in scripts.chain(FILES.map(PathBuf::from)) {
        // Some of the sources are symbolic links, which would lead nowhere in the package.
        let is_equal = run::read(&unpacked.join(&file)).ok() == Some(run::read(&sources.join(&file))?);
        expect(package, is_equal, &format!("{} is missing, or differs from its source", file.display()))?;
    }
    let manifest = run::read(&unpacked.join("package.json"))?;
    let has_version = serde_json::from_str::<serde_json::Value>(&manifest).is_ok_and(|it| it["version"] == version);
    expect(package, has_version, &format!("its version is not {version}"))?;
    // The adapter loads its modules, and ends at the end of its input.
    run::step(web::tool("node").arg(unpacked.join("adapter.cjs")))?;
    println!("dist: {} is complete, and its debug adapter starts", package.display());
    Ok(())
}
