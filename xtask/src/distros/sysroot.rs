//! Fetches glibc 2.34 from conda-forge, and makes wrappers with which this machine's compilers build against it.
//!
//! This machine's `libgcc_s` and `libstdc++` need a newer glibc, so conda-forge's are used too. Like Red Hat's, that
//! unwinder finds modules with `dl_iterate_phdr`.

use super::{at, recreate};
use crate::run::Outcome;
use crate::setup::conda;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

const PACKAGES: [&str; 3] = ["sysroot_linux-64=2.34", "libgcc", "libstdcxx"];
/// The compiler whose programs use the loader and the libraries of the machine that runs them.
pub(super) const PORTABLE: &str = "portable-cc";
const COMPILERS: [&str; 5] = ["cc", "c++", "gcc", "g++", PORTABLE];

/// It finds the environment and the real compiler from its own path, so that no path has to be quoted into it.
const WRAPPER: &str = r#"#!/bin/sh
platform=${0%/bin/*}
sysroot=$platform/conda/x86_64-conda-linux-gnu/sysroot
set -- --sysroot="$sysroot" -B"$sysroot/usr/lib64" -B"$sysroot/lib64" -B"$platform/conda/lib" \
    -L"$platform/conda/lib" -L"$sysroot/usr/lib64" "$@"
if [ "${0##*/}" = portable-cc ]; then exec gcc "$@"; fi
PATH=${PATH#*:}
exec "${0##*/}" -Wl,--dynamic-linker="$sysroot/lib64/ld-linux-x86-64.so.2" \
    -Wl,--disable-new-dtags,-rpath,"$sysroot/lib64:$platform/conda/lib" "$@"
"#;

/// The folder of the wrappers within the platform's folder. It must come first in `PATH`.
pub(super) fn compilers(folder: &Path) -> PathBuf {
    folder.join("bin")
}

/// Installs the sysroot in `folder`, unless it is there, and writes the wrappers.
pub(super) fn fetch(folder: &Path) -> Outcome {
    conda::install(folder, &PACKAGES)?;
    let compilers = compilers(folder);
    recreate(&compilers)?;
    for wrapper in COMPILERS.map(|name| compilers.join(name)) {
        fs::write(&wrapper, WRAPPER).map_err(at(&wrapper))?;
        fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).map_err(at(&wrapper))?;
    }
    Ok(())
}
