//! `cargo xtask dist`: builds a tarball, a Debian package and the extension for VS Code under `target/dist`.
//!
//! The first two hold the same files ([`tree`]). `tar` and `dpkg-deb` write the archives. [`libraries`] packages the
//! crates for users' programs, and [`check`] tries out each way of installing relive. Nothing is uploaded.

mod check;
mod deb;
pub(crate) mod libraries;
mod notices;
#[cfg(test)]
mod tests;
mod tree;
mod vsix;

use crate::run::{self, Failure};
use crate::run::{at, output_of, recreate};
use cargo_metadata::{Metadata, MetadataCommand};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tree::{Contents, Layout};

/// The only platform that relive supports.
const PLATFORM: &str = "x86_64-unknown-linux-gnu";
/// The programs that the tarball needs, each with its Debian package.
const TARBALL_TOOLS: &[(&str, &str)] = &[("strip", "binutils"), ("tar", "tar"), ("gzip", "gzip")];
/// The further programs that the Debian package needs.
const DEB_TOOLS: &[(&str, &str)] = &[("dpkg-deb", "dpkg"), ("dpkg-shlibdeps", "dpkg-dev"), ("md5sum", "coreutils")];

/// Why packaging failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The command line is wrong.
    #[error("dist: the only arguments are --oldest-glibc, and one of --tarball and --check; see `cargo xtask`")]
    Usage,
    /// A program is not installed.
    #[error("dist needs `{tool}`: install the package {package}")]
    MissingTool {
        /// The program.
        tool: &'static str,
        /// The Debian package that has it.
        package: &'static str,
    },
    /// A third-party crate, named here, has no licence text to pass on.
    #[error("{0} has no licence file: add a case for it to xtask/src/dist/notices.rs")]
    NoLicence(String),
    /// A package was built, but is faulty.
    #[error("check {package}: {fault}")]
    Faulty {
        /// The package, or a program installed from it.
        package: PathBuf,
        /// What is wrong.
        fault: String,
    },
    /// `cargo metadata` failed.
    #[error("cargo metadata: {0}")]
    Metadata(#[from] cargo_metadata::Error),
    /// A program or a file operation failed.
    #[error(transparent)]
    Run(#[from] Failure),
}

type Result<T = ()> = std::result::Result<T, Error>;

/// What to build.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    /// Only the tarball, which needs neither Debian tools nor Node.js.
    Tarball,
    /// The tarball, the Debian package and the extension.
    Packages,
    /// All three, followed by [`check`].
    CheckedPackages,
}

/// Runs `cargo xtask dist` with these arguments.
pub(crate) fn command(args: &[String]) -> Result {
    let (oldest, others): (Vec<&str>, Vec<&str>) =
        args.iter().map(String::as_str).partition(|&arg| arg == "--oldest-glibc");
    let glibc = if oldest.is_empty() { Glibc::System } else { Glibc::Oldest };
    match others[..] {
        [] => run(Goal::Packages, glibc),
        ["--tarball"] => run(Goal::Tarball, glibc),
        ["--check"] => run(Goal::CheckedPackages, glibc),
        _ => Err(Error::Usage),
    }
}

/// The glibc against which relive is built.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Glibc {
    /// That of this machine.
    System,
    /// 2.34, so that the binary runs wherever relive is supported.
    Oldest,
}

/// Builds the release binary, and returns its path.
fn build(glibc: Glibc, target: &Path) -> Result<PathBuf> {
    let mut cargo = run::cargo(&["build", "--release", "--locked", "--package", "relive"]);
    let mut folder = target.to_owned();
    if glibc == Glibc::Oldest {
        let compiler = crate::distros::oldest_compiler(target)?;
        folder.push("oldest-glibc");
        cargo.env("CC", &compiler).env("CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_LINKER", &compiler);
    }
    run::step(cargo.arg("--target-dir").arg(&folder))?;
    Ok(folder.join("release/relive"))
}

/// Writes `SHA256SUMS` for the files in `folder`.
fn write_checksums(folder: &Path) -> Result {
    write(
        &folder.join("SHA256SUMS"),
        output_of(Command::new("sha256sum").args(files_under(folder)?).current_dir(folder))?,
    )
}

/// Builds relive and packages it. Replaces everything in `target/dist`.
pub(crate) fn run(goal: Goal, glibc: Glibc) -> Result {
    require(TARBALL_TOOLS)?;
    if goal != Goal::Tarball {
        require(DEB_TOOLS)?;
        crate::setup::web::install_vsce()?;
    }
    // It has no `--version`.
    if goal == Goal::CheckedPackages && !run::succeeds(Command::new("unzip").arg("-v")) {
        return Err(Error::MissingTool { tool: "unzip", package: "unzip" });
    }
    let metadata = metadata()?;
    let notices = notices::text(&metadata)?;

    let target = metadata.target_directory.as_std_path();
    // relive and xtask both have the workspace's version.
    let contents = Contents { binary: build(glibc, target)?, version: env!("CARGO_PKG_VERSION"), notices };
    let folder = target.join("dist");
    recreate(&folder)?;
    let tarball = tarball(&contents, &folder)?;
    announce(&tarball)?;
    if goal == Goal::Tarball {
        return write_checksums(&folder);
    }
    let deb = deb::build(&contents, &folder)?;
    announce(&deb)?;
    let extension = vsix::build(contents.version, &folder)?;
    announce(&extension)?;
    write_checksums(&folder)?;
    if goal == Goal::CheckedPackages {
        vsix::check(&extension, contents.version, &folder.join("check/vsix"))?;
        check::run(&tarball, &deb, &folder.join("check"))?;
    }
    Ok(())
}

fn metadata() -> Result<Metadata> {
    let options = ["--locked", "--filter-platform", PLATFORM].map(String::from);
    Ok(MetadataCommand::new().manifest_path(run::root().join("Cargo.toml")).other_options(options).exec()?)
}

/// Fails unless all `tools` are installed. Called before the build, which takes minutes.
fn require(tools: &[(&'static str, &'static str)]) -> Result {
    match tools.iter().find(|(tool, _)| !run::succeeds(Command::new(tool).arg("--version"))) {
        Some(&(tool, package)) => Err(Error::MissingTool { tool, package }),
        None => Ok(()),
    }
}

/// Writes the tarball into `folder` and returns its path. Its one top folder is laid out like `/usr/local`.
fn tarball(contents: &Contents, folder: &Path) -> Result<PathBuf> {
    let name = format!("relive-{}-{PLATFORM}", contents.version);
    let top = folder.join(&name);
    tree::stage(contents, Layout::Local, &top)?;
    tree::set_modes(&top)?;
    let archive = folder.join(format!("{name}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.args(["--create", "--use-compress-program=gzip -9n", "--sort=name", "--owner=root:0", "--group=root:0"]);
    // dpkg-deb follows this convention of reproducible builds by itself.
    if let Ok(seconds) = std::env::var("SOURCE_DATE_EPOCH") {
        tar.arg(format!("--mtime=@{seconds}")).arg("--clamp-mtime");
    }
    run::step(tar.arg("--file").arg(&archive).arg("--directory").arg(folder).arg(name))?;
    fs::remove_dir_all(&top).map_err(at(&top))?;
    Ok(archive)
}

fn announce(package: &Path) -> Result {
    let bytes = package.metadata().map_err(at(package))?.len();
    println!("dist: {} ({} KiB)", package.display(), bytes.div_ceil(1024));
    Ok(())
}

/// Writes a file, creating its folder if necessary.
fn write(path: &Path, bytes: impl AsRef<[u8]>) -> Result {
    Ok(path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(path, bytes)).map_err(at(path))?)
}

/// The entries of `folder`, sorted so that the packages do not depend on the file system's order.
fn entries(folder: &Path) -> Result<Vec<PathBuf>> {
    let listed = fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> = listed.map_err(at(folder))?;
    paths.sort();
    Ok(paths)
}

/// All files under `folder`, relative to it.
fn files_under(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for path in entries(folder)? {
        let name = PathBuf::from(path.file_name().unwrap_or_default());
        if path.is_dir() {
            files.extend(files_under(&path)?.into_iter().map(|file| name.join(file)));
        } else {
            files.push(name);
        }
    }
    Ok(files)
}
