//! `cargo xtask site`: builds the manual as a searchable site with mdBook, and checks the site's links.

use crate::run::{self, Failure, Outcome};
use crate::setup::conda;
use std::fs;
use std::path::Path;
use std::process::Command;

const TOOLS: [&str; 2] = ["mdbook=0.5", "lychee=0.23"];

/// The pages, and the files that they link to. Each keeps its path, so one link works in the repository and on the site.
const FILES: [&str; 14] = [
    "README.md",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "LICENSE-APACHE",
    "LICENSE-MIT",
    "bench",
    "docs",
    "editors/gdb_step_back.py",
    "fuzz/README.md",
    "crates/sync/include/relive.h",
    "workloads/field/workloads.toml",
    "workloads/hunt/flaky.toml",
];

/// Builds the site in `target/site/book`.
pub(crate) fn build() -> Outcome {
    let tools = run::root().join("target/site-tools");
    conda::install(&tools, &TOOLS)?;
    let tool = |name: &str| Command::new(tools.join("conda/bin").join(name));
    let site = run::root().join("target/site");
    collect(&site)?;
    run::step(tool("mdbook").arg("build").arg(&site))?;
    let mut check = tool("lychee");
    check.args(["--offline", "--include-fragments", "--no-progress", "--extensions", "html"]);
    run::step(check.arg("--no-ignore").arg(site.join("book")))?;
    println!("site: open {}", site.join("book/index.html").display());
    Ok(())
}

/// Lays the manual out in `site` as mdBook expects it.
fn collect(site: &Path) -> Outcome {
    let source = site.join("src");
    run::recreate(&source)?;
    run::step(Command::new("cp").args(["-r", "--parents", "-t"]).arg(&source).args(FILES).current_dir(run::root()))?;
    run::step(Command::new("cp").arg("-rT").arg(run::root().join("xtask/site")).arg(site))?;
    let summary = from_the_root(&run::read(&source.join("docs/SUMMARY.md"))?);
    let pages = run::output_of(Command::new("find").args(["-name", "*.md", "-printf", "%P\n"]).current_dir(&source))?;
    if let Some(page) = pages.lines().find(|page| !summary.contains(&format!("]({page})"))) {
        return Err(Failure::Other(format!("docs/SUMMARY.md does not list {page}")));
    }
    let path = source.join("SUMMARY.md");
    fs::write(&path, summary).map_err(run::at(&path))
}

/// Makes the links of the table of contents relative to the repository's root, and adds the table itself as a page.
fn from_the_root(contents: &str) -> String {
    contents.replace("](", "](docs/").replace("](docs/../", "](") + "\n---\n\n[Contents](docs/SUMMARY.md)\n"
}
