//! Commands that run a test executable on a platform.
//!
//! Each runs in a mount namespace of its own, so no mount outlives it or shows below `target`, which may be deleted.
//! The tests keep compiled guests in `target/tmp`; there they see a folder of the platform instead.

use super::{at, output_of};
use crate::run::{self, Outcome};
use std::path::Path;
use std::process::Command;

/// Arguments: the platform's scratch folder, `target/tmp`, the command.
const WITH_SCRATCH: &str = r#"mount --bind "$1" "$2" && shift 2 && exec "$@""#;

/// Arguments: the root, the working folder, the folders to show in the root, `--`, the command.
const IN_ROOT: &str = r#"set -e
root=$1 working=$2
shift 2
while [ "$1" != -- ]; do
    mkdir -p "$root$1"
    mount --rbind "$1" "$root$1"
    shift
done
shift
exec unshare --root="$root" --wd="$working" -- /usr/bin/env PATH=/usr/bin HOME=/tmp "$@"
"#;

fn unshare() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private"]).args((!run::is_root()).then_some("--map-root-user"));
    command
}

/// Whether this user can make a mount namespace, or what the developer has to do.
pub(super) fn check() -> Result<(), String> {
    if run::succeeds(unshare().arg("true")) {
        return Ok(());
    }
    Err("`unshare --mount` fails; run as root, or allow unprivileged user namespaces".to_owned())
}

fn with_scratch(folder: &Path, target: &Path) -> Outcome<Command> {
    let folders = [folder.join("tmp"), target.join("tmp")];
    for folder in &folders {
        std::fs::create_dir_all(folder).map_err(at(folder))?;
    }
    let mut command = unshare();
    command.args(["sh", "-c", WITH_SCRATCH, "sh"]).args(folders).current_dir(run::root());
    Ok(command)
}

/// Runs its further arguments on this machine's file system, with `compilers` first in `PATH`.
pub(super) fn with_compilers(folder: &Path, target: &Path, compilers: &Path) -> Outcome<Command> {
    let mut path = compilers.as_os_str().to_owned();
    path.extend([":".into(), std::env::var_os("PATH").unwrap_or_default()]);
    let mut command = with_scratch(folder, target)?;
    command.env("PATH", path);
    Ok(command)
}

/// Runs its further arguments in `root`, where the project and the Rust toolchain have the same paths as outside.
pub(super) fn in_root(folder: &Path, target: &Path, root: &Path) -> Outcome<Command> {
    let toolchain = output_of(Command::new("rustc").args(["--print", "sysroot"]))?;
    let toolchain = Path::new(toolchain.trim_end());
    let mut command = with_scratch(folder, target)?;
    command.args(["sh", "-c", IN_ROOT, "sh"]).arg(root).arg(run::root());
    command.args(["/dev", "/proc", "/sys"]).arg(run::root()).args((!target.starts_with(run::root())).then_some(target));
    command.arg(toolchain).arg("--").env("RUSTC", toolchain.join("bin/rustc"));
    // They name places that the root lacks.
    for name in ["TMPDIR", "XDG_CACHE_HOME", "XDG_DATA_HOME", "XDG_RUNTIME_DIR", "RELIVE_TEST_TIMES"] {
        command.env_remove(name);
    }
    Ok(command)
}
