//! Tests `relive --version`, how the build script finds the commit, and that no other output depends on the commit.

#[allow(dead_code, clippy::print_stdout, reason = "a build script, of which only the search for the commit is tested")]
#[path = "../../build.rs"]
mod build_script;

use build_script::Commit;
use relive_testing::needs;
use relive_trace::layout::FORMAT_VERSION;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

const BUILT_COMMIT: &str = include_str!(concat!(env!("OUT_DIR"), "/commit"));

fn stdout_of(command: &mut Command) -> String {
    let output = command.output().expect("the program starts");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs relive in `folder`. The environment is cleared because CI systems put the commit there, and a trace stores it.
fn relive(folder: &Path, args: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_relive"));
    stdout_of(command.args(args).current_dir(folder).env_clear().env("HOME", folder))
}

/// Runs git in `folder`, without the user's settings or a hook's `GIT_DIR`.
fn git(folder: &Path, line: &str) -> String {
    let mut command = Command::new("git");
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path))).env("GIT_CONFIG_NOSYSTEM", "1");
    command.args(["-c", "user.name=test", "-c", "user.email=test@relive.invalid"]);
    stdout_of(command.args(line.split(' ')).current_dir(folder))
}

fn repository() -> TempDir {
    needs::program("git").require();
    let folder = tempfile::tempdir().expect("a folder");
    git(folder.path(), "init -q -b topic/one");
    git(folder.path(), "commit -q --allow-empty -m first");
    folder
}

/// The contents of all files at or under `path`.
fn contents(path: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let Ok(entries) = fs::read_dir(path) else {
        return fs::read(path).map(|bytes| (path.to_owned(), bytes)).into_iter().collect();
    };
    let mut files: Vec<_> = entries.flat_map(|entry| contents(&entry.expect("an entry").path())).collect();
    files.sort();
    files
}

/// Runs a git command, and checks that the commit found afterwards is `HEAD`. Returns whether cargo would have run the
/// build script again.
fn rebuilds_after(checkout: &Path, line: &str) -> bool {
    let inputs = Commit::find(checkout, None).inputs;
    assert!(inputs.iter().all(|path| path.exists()), "a missing input makes every build run the script");
    let state = || inputs.iter().flat_map(|path| contents(path)).collect::<Vec<_>>();
    let before = state();
    git(checkout, line);
    assert_eq!(Commit::find(checkout, None).name, git(checkout, "rev-parse HEAD")[..12], "after git {line}");
    state() != before
}

#[test]
fn one_line_names_the_version_the_commit_and_the_trace_format() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let commit = Commit::find(&workspace, option_env!("RELIVE_COMMIT")).name;
    let expected = format!("relive {} (commit {commit}, trace format {FORMAT_VERSION})\n", env!("CARGO_PKG_VERSION"));
    let folder = tempfile::tempdir().expect("a folder");
    for flag in ["--version", "-V"] {
        assert_eq!(relive(folder.path(), &[flag]), expected);
    }
}

#[test]
fn the_commit_follows_head() {
    let folder = repository();
    let checkout = folder.path();
    assert!(rebuilds_after(checkout, "commit -q --allow-empty -m loose"));
    rebuilds_after(checkout, "pack-refs --all");
    assert!(rebuilds_after(checkout, "commit -q --allow-empty -m packed"));
    assert!(rebuilds_after(checkout, "checkout -q -b other HEAD~"));
    assert!(rebuilds_after(checkout, "checkout -q --detach HEAD~"));
    assert!(rebuilds_after(checkout, "commit -q --allow-empty -m detached"));
}

#[test]
fn other_work_with_git_causes_no_rebuild() {
    let folder = repository();
    fs::write(folder.path().join("file"), "text").expect("a file");
    for line in ["add file", "status", "branch other", "tag v1"] {
        assert!(!rebuilds_after(folder.path(), line), "git {line}");
    }
}

#[test]
fn a_linked_worktree_has_its_own_commit() {
    let folder = repository();
    git(folder.path(), "worktree add -q linked");
    assert!(rebuilds_after(&folder.path().join("linked"), "commit -q --allow-empty -m linked"));
}

#[test]
fn sources_inside_another_repository_have_no_commit() {
    let folder = repository();
    let sources = folder.path().join("relive");
    fs::create_dir(&sources).expect("a folder");
    let commit = Commit::find(&sources, None);
    assert_eq!((commit.name.as_str(), commit.inputs.len()), ("unknown", 0));
    git(&sources, "init -q");
    assert_eq!(Commit::find(&sources, None).name, "unknown", "a repository without commits");
}

#[test]
fn a_packager_can_name_the_commit() {
    let folder = repository();
    let commit = Commit::find(folder.path(), Some("v1-3-gabcdef\n"));
    assert_eq!((commit.name.as_str(), commit.inputs.len()), ("v1-3-gabcdef", 0));
    assert_eq!(Commit::find(folder.path(), Some("")).name, Commit::find(folder.path(), None).name);
}

#[test]
fn no_trace_report_or_manual_names_the_commit() {
    let folder = tempfile::tempdir().expect("a folder");
    // A bare name other than a hash, such as `unknown`, may occur by chance.
    let is_hash = BUILT_COMMIT.len() >= 12 && BUILT_COMMIT.bytes().all(|byte| byte.is_ascii_hexdigit());
    let needle = if is_hash { BUILT_COMMIT.to_owned() } else { format!("commit {BUILT_COMMIT}") };
    let lines = ["record -q -o trace -- /bin/true", "dump trace", "dump --json trace", "stats --json trace"];
    for line in lines.into_iter().chain(["races --format json trace", "--help", "man", "completions bash"]) {
        let args: Vec<&str> = line.split(' ').collect();
        assert!(!relive(folder.path(), &args).contains(&needle), "relive {line}");
    }
    for (path, bytes) in contents(&folder.path().join("trace")) {
        assert!(!String::from_utf8_lossy(&bytes).contains(&needle), "{}", path.display());
    }
}
