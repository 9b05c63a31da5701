//! Builds the guests in `guests/environment` into a directory that the test chooses.

use crate::timed::run;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const LIMIT: Duration = Duration::from_mins(1);

/// Builds `guests/environment/NAME.c` into `folder` and returns the program's path.
pub fn guest(folder: &Path, name: &str) -> PathBuf {
    guest_with(folder, name, &[])
}

/// Like [`guest`], with `more` as extra compiler arguments.
pub fn guest_with(folder: &Path, name: &str, more: &[&str]) -> PathBuf {
    build(folder.join(name), name, &[], more)
}

/// Builds the same source file as a shared library, with `LIBRARY` defined.
pub fn library(folder: &Path, name: &str) -> PathBuf {
    build(folder.join(format!("{name}.so")), name, &["-DLIBRARY", "-shared", "-fPIC"], &[])
}

fn build(program: PathBuf, name: &str, options: &[&str], more: &[&str]) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../../guests/environment/{name}.c"));
    let mut compiler = Command::new("cc");
    compiler
        .args(["-std=gnu11", "-g", "-O1", "-Wall", "-Wextra", "-Werror", "-pthread", "-D_GNU_SOURCE"])
        .args(options)
        .arg("-o");
    run(compiler.arg(&program).arg(source).args(more), LIMIT).expect_code(0);
    program
}
