//! Tests the layout of the packages. A small C program takes the place of relive, whose release build takes minutes.

use super::tree::Contents;
use super::{Error, deb, files_under, metadata, notices, output_of, require, tarball, vsix, write};
use relive_testing::needs;
use std::path::Path;
use std::process::Command;

/// Answers `man --output DIR` and `completions SHELL`.
const STUB: &str = r#"
#include <stdio.h>
#include <stdlib.h>
int main(int argc, char **argv) {
    if (argc == 3) return printf("for %s\n", argv[2]) < 0;
    setenv("DIR", argv[3], 1);
    return system("mkdir -p \"$DIR\" && echo page > \"$DIR/relive.1\"") != 0;
}
"#;

/// The files that both packages must have, relative to the prefix.
const EXPECTED: &[&str] = &[
    "bin/relive",
    "include/relive.h",
    "share/man/man1/relive.1.gz",
    "share/bash-completion/completions/relive",
    "share/fish/vendor_completions.d/relive.fish",
    "share/doc/relive/README.md",
    "share/doc/relive/LICENSE-MIT",
    "share/doc/relive/LICENSE-APACHE",
    "share/doc/relive/THIRD-PARTY-NOTICES",
    "share/doc/relive/docs/install.md",
    "share/doc/relive/guests/demo/eviction.c",
];

fn stdout_of(command: &mut Command) -> String {
    output_of(command).expect("the program succeeds")
}

fn contents(folder: &Path) -> Contents {
    write(&folder.join("stub.c"), STUB).expect("a source file");
    stdout_of(Command::new("cc").args(["-g", "-o", "stub", "stub.c"]).current_dir(folder));
    Contents { binary: folder.join("stub"), version: "1.2.3-rc.1", notices: "notices".to_owned() }
}

/// Checks the output of `tar -tv`: every entry belongs to root and has the usual mode, and no file is missing.
fn check_listing(listing: &str, prefix: &str, more: &[&str]) {
    for line in listing.lines() {
        let mode = match line {
            _ if line.ends_with('/') => "drwxr-xr-x",
            _ if line.ends_with("/bin/relive") => "-rwxr-xr-x",
            _ => "-rw-r--r--",
        };
        assert!(line.starts_with(&format!("{mode} root/root ")), "{line}");
    }
    for file in EXPECTED.iter().chain(more) {
        assert!(listing.contains(&format!(" {prefix}/{file}\n")), "{file} is not in\n{listing}");
    }
}

#[test]
fn the_tarball_is_a_prefix() {
    needs::program("tar").require();
    needs::program("gzip").require();
    let folder = tempfile::tempdir().expect("a folder");
    let archive = tarball(&contents(folder.path()), folder.path()).expect("a tarball");
    let listing = stdout_of(Command::new("tar").arg("-tvzf").arg(archive));
    check_listing(&listing, "relive-1.2.3-rc.1-x86_64-unknown-linux-gnu", &["share/zsh/site-functions/_relive"]);
}

#[test]
fn the_debian_package_is_complete_and_stripped() {
    needs::program("dpkg-shlibdeps").require();
    let folder = tempfile::tempdir().expect("a folder");
    let package = deb::build(&contents(folder.path()), folder.path()).expect("a package");
    assert!(package.ends_with("relive_1.2.3~rc.1_amd64.deb"));
    let listing = stdout_of(Command::new("dpkg-deb").arg("--contents").arg(&package));
    check_listing(&listing, "./usr", &["share/zsh/vendor-completions/_relive", "share/doc/relive/copyright"]);
    let depends = stdout_of(Command::new("dpkg-deb").arg("--field").arg(&package).arg("Depends"));
    assert!(depends.starts_with("libc6 (>= 2."), "{depends}");

    let root = folder.path().join("root");
    stdout_of(Command::new("dpkg-deb").arg("--raw-extract").arg(&package).arg(&root));
    let checked = stdout_of(Command::new("md5sum").args(["--check", "DEBIAN/md5sums"]).current_dir(&root));
    assert_eq!(checked.lines().count(), files_under(&root.join("usr")).expect("the files").len());
    let sections = stdout_of(Command::new("readelf").arg("-SW").arg(root.join("usr/bin/relive")));
    assert!(!sections.contains(".symtab") && !sections.contains(".debug_"), "{sections}");
}

#[test(long)]
fn the_extension_is_complete() {
    needs::VSCE.require();
    needs::program("unzip").require();
    let folder = tempfile::tempdir().expect("a folder");
    let package = vsix::build("1.2.3-rc.1", folder.path()).expect("a package");
    let check = |version| vsix::check(&package, version, &folder.path().join("check"));
    check("1.2.3-rc.1").expect("a complete package");
    assert!(matches!(check("1.2.4"), Err(Error::Faulty { .. })));
}

#[test]
fn the_notices_cover_what_is_linked() {
    let text = notices::text(&metadata().expect("cargo metadata")).expect("a licence for every crate");
    let lists = |name: &str| text.contains(&format!("\n{name} "));
    // hashbrown is linked into the embedded runtime.
    for name in ["clap", "hashbrown", "iced-x86", "zstd-sys"] {
        assert!(lists(name), "{name}");
    }
    for name in ["proptest", "clap_derive", "tonic", "relive-rt"] {
        assert!(!lists(name), "{name}");
    }
    assert!(text.contains("iced project and contributors") && text.contains("Meta Platforms"));
}

#[test]
fn a_missing_tool_is_named_with_its_package() {
    let error: Error = require(&[("tar", "tar"), ("relive-no-such-tool", "tools")]).expect_err("a missing tool");
    assert_eq!(error.to_string(), "dist needs `relive-no-such-tool`: install the package tools");
}
