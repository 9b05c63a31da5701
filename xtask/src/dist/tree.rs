//! Lays out the installed files under a prefix, for both the tarball and the Debian package.
//!
//! The binary itself generates the man pages and the completions, so they always match its options.

use super::{Result, at, entries, files_under, output_of, write};
use crate::run;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The binary, relative to the prefix.
pub(super) const BINARY: &str = "bin/relive";
/// The folder of the manual and the licences, relative to the prefix.
pub(super) const DOC: &str = "share/doc/relive";
/// The files and folders of the repository that go into [`DOC`]. They keep their paths, so that the manual's links and
/// the README's commands work there.
const DOCUMENTS: &[&str] = &[
    "README.md",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "bench",
    "LICENSE-MIT",
    "LICENSE-APACHE",
    "docs",
    "guests/demo",
];

/// The generated inputs of a package.
pub(super) struct Contents {
    /// The `relive` binary, not yet stripped.
    pub(super) binary: PathBuf,
    /// Its version.
    pub(super) version: &'static str,
    /// The licences of third-party code.
    pub(super) notices: String,
}

/// The kind of prefix.
#[derive(Clone, Copy)]
pub(super) enum Layout {
    /// `/usr/local` or `~/.local`.
    Local,
    /// Debian's `/usr`, where zsh looks in another folder.
    Debian,
}

/// Writes all files of an installation under `prefix`.
pub(super) fn stage(contents: &Contents, layout: Layout, prefix: &Path) -> Result {
    // Nothing reads the launcher's own symbols. The embedded runtimes are data to `strip`, and keep theirs.
    let binary = prefix.join(BINARY);
    copy(&contents.binary, &binary)?;
    run::step(Command::new("strip").args(["--strip-all", "--remove-section=.comment"]).arg(&binary))?;
    set_modes(prefix)?;

    let man = prefix.join("share/man/man1");
    run::step(Command::new(&binary).args(["man", "--output"]).arg(&man))?;
    run::step(Command::new("gzip").arg("-9n").args(entries(&man)?))?;

    let zsh = match layout {
        Layout::Local => "share/zsh/site-functions/_relive",
        Layout::Debian => "share/zsh/vendor-completions/_relive",
    };
    let bash = "share/bash-completion/completions/relive";
    for (shell, file) in [("bash", bash), ("zsh", zsh), ("fish", "share/fish/vendor_completions.d/relive.fish")] {
        write(&prefix.join(file), output_of(Command::new(&binary).args(["completions", shell]))?)?;
    }

    copy(&run::root().join("crates/sync/include/relive.h"), &prefix.join("include/relive.h"))?;
    let doc = prefix.join(DOC);
    for name in DOCUMENTS {
        copy(&run::root().join(name), &doc.join(name))?;
    }
    write(&doc.join("THIRD-PARTY-NOTICES"), &contents.notices)?;
    // rustup's toolchains have this file; a distribution's may not.
    let sysroot = output_of(Command::new("rustc").args(["--print", "sysroot"]).current_dir(run::root()))?;
    let of_std = Path::new(sysroot.trim_end()).join("share/doc/rust/COPYRIGHT-library.html");
    if of_std.exists() {
        copy(&of_std, &doc.join("THIRD-PARTY-NOTICES-rust.html"))?;
    }
    Ok(())
}

/// Copies a file, or a folder with all its files.
fn copy(from: &Path, to: &Path) -> Result {
    if from.is_dir() {
        return files_under(from)?.iter().try_for_each(|file| copy(&from.join(file), &to.join(file)));
    }
    write(to, fs::read(from).map_err(at(from))?)
}

/// Gives `path` and everything under it the usual modes, whatever the builder's umask is.
pub(super) fn set_modes(path: &Path) -> Result {
    let mode = if path.is_dir() || path.ends_with(BINARY) { 0o755 } else { 0o644 };
    fs::set_permissions(path, Permissions::from_mode(mode)).map_err(at(path))?;
    if path.is_dir() { entries(path)?.iter().try_for_each(|entry| set_modes(entry)) } else { Ok(()) }
}
