//! Builds the two runtime libraries and the ELF loader (`relive-start`) and passes their paths to the `embedded`
//! module, so that the `relive` binary is self-contained.
//!
//! They are `no_std` and have their own panic handlers and profile, so a nested cargo builds them. That build is always
//! the same, so all profiles of the outer build (clippy, tests, release) share one target folder for it. A packager can
//! supply prebuilt files in `RELIVE_RUNTIME_LIBRARY`, `RELIVE_STARTER` and `RELIVE_LIBRARY_LEVEL_RUNTIME` instead.
//!
//! This script also finds the commit for `relive --version`. A packager can name it in `RELIVE_COMMIT`.

use std::collections::hash_map::DefaultHasher;
use std::env;
use std::fs;
use std::hash::Hasher;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The crates of the embedded files, and folders of such crates, relative to the workspace root.
const SOURCES: &[&str] = &["crates/program", "crates/shared", "crates/interface", "crates/tape"];
/// Environment variables of the outer cargo that the nested cargo must not inherit: a coverage or sanitizer build of
/// relive must not instrument the runtime, and clippy must not check it.
const OUTER_ONLY: &[&str] = &[
    "CARGO_ENCODED_RUSTFLAGS",
    "RUSTFLAGS",
    "RUSTC_WRAPPER",
    "RUSTC_WORKSPACE_WRAPPER",
    "CARGO_BUILD_TARGET",
    "CARGO_TARGET_DIR",
    "CARGO_BUILD_TARGET_DIR",
    "CLIPPY_ARGS",
];

/// The environment variable in which a packager can name the commit.
const COMMIT_VARIABLE: &str = "RELIVE_COMMIT";
/// The number of hex digits that `relive --version` shows of a commit found in the checkout.
const COMMIT_DIGITS: usize = 12;

/// A file to embed.
struct Part {
    /// The package to build. `built` is the name of its output file.
    package: &'static str,
    built: &'static str,
    /// The environment variable in which a packager can name a prebuilt file.
    prebuilt_variable: &'static str,
    /// The prefix of the `_FILE` and `_HASH` variables that the `embedded` module reads.
    variable: &'static str,
}

const PARTS: &[Part] = &[
    Part {
        package: "relive-preload",
        built: "librelive_preload.so",
        prebuilt_variable: "RELIVE_RUNTIME_LIBRARY",
        variable: "RELIVE_PRELOAD",
    },
    Part {
        package: "relive-start",
        built: "relive-start",
        prebuilt_variable: "RELIVE_STARTER",
        variable: "RELIVE_START",
    },
    Part {
        package: "relive-library",
        built: "librelive_library.so",
        prebuilt_variable: "RELIVE_LIBRARY_LEVEL_RUNTIME",
        variable: "RELIVE_LIBRARY",
    },
];

fn main() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for source in SOURCES.iter().chain(&["Cargo.toml", "Cargo.lock"]) {
        watch(&workspace.join(source));
    }
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    write_commit(&workspace, &out.join("commit"));
    // A build with debug information is large anyway, and should be quick.
    let wants_small = env::var("DEBUG").is_ok_and(|level| ["false", "0", "none"].contains(&level.as_str()));
    let built = build(&workspace, &shared(&out));
    for part in PARTS {
        println!("cargo:rerun-if-env-changed={}", part.prebuilt_variable);
        let file = env::var_os(part.prebuilt_variable).map_or_else(|| built.join(part.built), PathBuf::from);
        let embedded = out.join(part.built);
        if !(wants_small && copy_compressed(&file, &embedded)) {
            write(&embedded, &read(&file));
        }
        let bytes = read(&embedded);
        let mut hasher = DefaultHasher::new();
        hasher.write(&bytes);
        println!("cargo:rustc-env={}_FILE={}", part.variable, embedded.display());
        println!("cargo:rustc-env={}_HASH={:016x}", part.variable, hasher.finish());
    }
}

fn read(file: &Path) -> Vec<u8> {
    fs::read(file).unwrap_or_else(|e| panic!("cannot read {}: {e}", file.display()))
}

fn write(file: &Path, bytes: &[u8]) {
    fs::write(file, bytes).unwrap_or_else(|e| panic!("cannot write {}: {e}", file.display()));
}

/// Copies `file` with its DWARF sections compressed, which more than halves the preloaded library. Returns false, after
/// a warning, if `objcopy` is missing or fails.
///
/// Nothing is stripped, because the runtime's frames are in every backtrace of a replay. gdb needs `.symtab` to name
/// them, and without line tables it prints the library's path for each, which is padded with hundreds of slashes.
/// `--at-race` sets its breakpoints on `.dynsym` entries, and unwinding through an interceptor needs `.eh_frame`.
fn copy_compressed(file: &Path, copy: &Path) -> bool {
    println!("cargo:rerun-if-env-changed=OBJCOPY");
    let mut objcopy = Command::new(env::var_os("OBJCOPY").unwrap_or_else(|| "objcopy".into()));
    objcopy.arg("--compress-debug-sections=zlib").arg(file).arg(copy);
    let compressed = objcopy.status().is_ok_and(|status| status.success());
    if !compressed {
        println!("cargo:warning=cannot compress {}, so relive will be larger; install binutils", file.display());
    }
    compressed
}

/// Makes cargo run this script again when a file in `source` changes, unless it is an integration test or an example.
fn watch(source: &Path) {
    if source.is_file() || source.ends_with("src") {
        println!("cargo:rerun-if-changed={}", source.display());
    } else if !source.ends_with("tests") && !source.ends_with("examples") {
        for entry in fs::read_dir(source).into_iter().flatten().flatten() {
            watch(&entry.path());
        }
    }
}

/// The target folder of the nested build, next to the profile folders of the outer build (`out` is
/// `…/target/PROFILE/build/PACKAGE/out`). Cargo locks it, so a concurrent build waits and then finds everything up to
/// date.
fn shared(out: &Path) -> PathBuf {
    out.ancestors().nth(4).map_or_else(|| out.join("runtime"), |target| target.join("embedded"))
}

/// Builds the parts that are not prebuilt, and returns their folder.
fn build(workspace: &Path, target: &Path) -> PathBuf {
    let wanted = PARTS.iter().filter(|part| env::var_os(part.prebuilt_variable).is_none());
    let packages: Vec<&str> = wanted.flat_map(|part| ["--package", part.package]).collect();
    if packages.is_empty() {
        return PathBuf::new();
    }
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--profile", "runtime"]).args(packages);
    cargo.arg("--manifest-path").arg(workspace.join("Cargo.toml"));
    cargo.arg("--target-dir").arg(target);
    for name in OUTER_ONLY {
        cargo.env_remove(name);
    }
    let status = cargo.status().unwrap_or_else(|e| panic!("cannot start cargo for the runtimes: {e}"));
    assert!(status.success(), "building the runtimes failed: {status}");
    target.join("runtime")
}

/// Writes the commit's name to `file`, for the `version` module. It is a file because `cargo run` and `cargo test`
/// export `rustc-env` variables, which would put the commit into the environment of recorded programs.
fn write_commit(workspace: &Path, file: &Path) {
    println!("cargo:rerun-if-env-changed={COMMIT_VARIABLE}");
    let commit = Commit::find(workspace, env::var(COMMIT_VARIABLE).ok().as_deref());
    for input in &commit.inputs {
        println!("cargo:rerun-if-changed={}", input.display());
    }
    write(file, commit.name.as_bytes());
}

/// The commit being built. `tests/cli/version.rs` includes this file to test it.
pub(crate) struct Commit {
    /// The abbreviated hash, the packager's name for it, or `unknown`.
    pub(crate) name: String,
    /// The paths that change when the checkout moves to another commit. All exist, because cargo would otherwise run
    /// this script in every build.
    pub(crate) inputs: Vec<PathBuf>,
}

impl Commit {
    /// Takes the first line of `given` if there is one, else the `HEAD` of `workspace`. Only `workspace/.git` counts, so
    /// sources unpacked inside another repository do not get that repository's commit.
    pub(crate) fn find(workspace: &Path, given: Option<&str>) -> Self {
        let mut inputs = Vec::new();
        let given = given.and_then(|text| text.trim().lines().next()).map(str::to_owned);
        let name = given.or_else(|| {
            let hash = head(workspace, &mut inputs)?;
            hash.get(..COMMIT_DIGITS).filter(|_| hash.bytes().all(|byte| byte.is_ascii_hexdigit())).map(str::to_owned)
        });
        inputs.retain(|path| path.exists());
        Self { name: name.unwrap_or_else(|| "unknown".to_owned()), inputs }
    }
}

/// Resolves `HEAD`, and adds the paths that decide it to `inputs`. It reads git's files itself, because
/// `cargo install --git` works on machines without the git program.
fn head(workspace: &Path, inputs: &mut Vec<PathBuf>) -> Option<String> {
    let text = |path: &Path| Some(fs::read_to_string(path).ok()?.trim_end().to_owned());
    // In a linked worktree or a submodule, `.git` is a file that names the folder.
    let git = match text(&workspace.join(".git")) {
        Some(link) => workspace.join(link.strip_prefix("gitdir: ")?),
        None => workspace.join(".git"),
    };
    let common = text(&git.join("commondir")).map_or_else(|| git.clone(), |path| git.join(path));
    if common.join("reftable").is_dir() {
        // References in this binary format are left to git.
        inputs.extend([git.join("reftable"), common.join("reftable")]);
        let output = Command::new("git").arg("--git-dir").arg(&git).args(["rev-parse", "HEAD"]).output().ok()?;
        return Some(String::from_utf8(output.stdout).ok()?.trim_end().to_owned());
    }
    inputs.push(git.join("HEAD"));
    let head = text(&git.join("HEAD"))?;
    let Some(branch) = head.strip_prefix("ref: ") else { return Some(head) };
    // A packed branch has no file until its next commit, so the folder in which that file will appear is watched.
    let loose = common.join(branch);
    inputs.extend(loose.ancestors().find(|path| path.exists()).map(Path::to_owned));
    text(&loose).or_else(|| {
        inputs.push(common.join("packed-refs"));
        let packed = text(&common.join("packed-refs"))?;
        packed.lines().find_map(|line| Some(line.strip_suffix(branch)?.strip_suffix(' ')?.to_owned()))
    })
}
