//! Helpers that run other programs, and the error type of xtask commands.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// Why an xtask command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// A program could not be started.
    #[error("start `{line}`: {cause}")]
    Start {
        /// The command line.
        line: String,
        /// The operating system's error.
        cause: std::io::Error,
    },
    /// A program ran and failed.
    #[error("`{line}` failed: {status}")]
    Step {
        /// The command line.
        line: String,
        /// The program's exit status.
        status: std::process::ExitStatus,
    },
    /// A file could not be read or written.
    #[error("read or write {path}: {cause}")]
    File {
        /// The file's path.
        path: PathBuf,
        /// The operating system's error.
        cause: std::io::Error,
    },
    /// `tidy` found this many violations and has already printed them.
    #[error("{0} findings")]
    Untidy(usize),
    /// Any other error, as one sentence.
    #[error("{0}")]
    Other(String),
}

/// The environment variable with which a test fails, and is not skipped, if a prerequisite is missing.
pub(crate) const STRICT: (&str, &str) = ("RELIVE_TEST_STRICT", "1");

/// The result of an xtask command.
pub(crate) type Outcome<T = ()> = Result<T, Failure>;

/// The repository's root directory.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask is a folder of the project")
}

/// Builds the command `cargo ARGS…`, to run in the repository's root.
pub(crate) fn cargo(args: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(args).current_dir(root());
    command
}

/// Runs `command` with inherited output and no input. An unsuccessful exit is an error.
pub(crate) fn step(command: &mut Command) -> Outcome {
    let line = line_of(command);
    let status = command.stdin(Stdio::null()).status().map_err(|cause| Failure::Start { line: line.clone(), cause })?;
    if status.success() { Ok(()) } else { Err(Failure::Step { line, status }) }
}

/// Runs `command` and returns its output, whatever its exit status.
pub(crate) fn capture(command: &mut Command) -> Outcome<Output> {
    let line = line_of(command);
    command.stdin(Stdio::null()).output().map_err(|cause| Failure::Start { line, cause })
}

/// Whether `command` starts and exits successfully.
pub(crate) fn succeeds(command: &mut Command) -> bool {
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok_and(|s| s.success())
}

/// Reads the file at `path` as text.
pub(crate) fn read(path: &Path) -> Outcome<String> {
    std::fs::read_to_string(path).map_err(|cause| Failure::File { path: path.to_owned(), cause })
}

/// Formats the command line for messages.
pub(crate) fn line_of(command: &Command) -> String {
    let mut line = command.get_program().to_string_lossy().into_owned();
    for arg in command.get_args() {
        line.push(' ');
        line.push_str(&arg.to_string_lossy());
    }
    line
}

/// Whether this process runs as root.
pub(crate) fn is_root() -> bool {
    capture(Command::new("id").arg("-u")).is_ok_and(|output| output.stdout == b"0\n")
}

/// The first child of a process, if it has any.
pub(crate) fn child_of(pid: u32) -> Option<u32> {
    children_of(pid).first().copied()
}

/// The children of all threads of a process; none if the process has ended.
pub(crate) fn children_of(pid: u32) -> Vec<u32> {
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let lists = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("children")).ok());
    lists.flat_map(|list| list.split(' ').filter_map(|pid| pid.parse().ok()).collect::<Vec<u32>>()).collect()
}

/// Cargo's target directory.
pub(crate) fn target_folder() -> Outcome<PathBuf> {
    let metadata = cargo_metadata::MetadataCommand::new().manifest_path(root().join("Cargo.toml")).no_deps().exec();
    metadata.map(|m| m.target_directory.into_std_path_buf()).map_err(|e| Failure::Other(format!("cargo metadata: {e}")))
}

/// Runs `command` and returns its standard output. Its standard error is shown only if it fails.
pub(crate) fn output_of(command: &mut Command) -> Outcome<String> {
    let output = capture(command)?;
    if !output.status.success() {
        eprint!("{}", String::from_utf8_lossy(&output.stderr));
        return Err(Failure::Step { line: line_of(command), status: output.status });
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Turns an error of a file operation on `path` into a failure.
pub(crate) fn at(path: &Path) -> impl Fn(std::io::Error) -> Failure {
    |cause| Failure::File { path: path.to_owned(), cause }
}

/// Makes `folder` an empty folder.
pub(crate) fn recreate(folder: &Path) -> Outcome {
    if folder.exists() {
        std::fs::remove_dir_all(folder).map_err(at(folder))?;
    }
    std::fs::create_dir_all(folder).map_err(at(folder))
}
