//! The process in which one test runs: how the runner starts it, and how it reports back.
//!
//! The process runs in a temporary folder that is deleted afterwards, and never sees the user's own cache or traces.
#![allow(clippy::print_stderr, reason = "the runner reads what a test's process prints")]

use super::Tier;
use crate::{REPOSITORY, long, timed};
use libtest_mimic::{Completion, Failed};
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// The option that makes a test binary run the one test whose name follows.
const OPTION: &str = "--in-this-process";
/// The exit status of a skipped test, as in Automake. The last line of the output is the reason.
const SKIPPED: i32 = 77;
/// A test that takes longer is killed, and fails.
const LIMIT: Duration = Duration::from_mins(10);
const LIMIT_LONG: Duration = Duration::from_mins(30);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// What all tests of a run share.
#[derive(Clone)]
pub(super) struct Settings {
    /// Takes the place of `~/.cache`, where relive remembers divergences from one recording to the next.
    pub(super) cache: PathBuf,
    /// Whether to show the output of tests that pass.
    pub(super) shows_output: bool,
}

/// The name of the test that this process was started for, unless it is the runner.
pub(super) fn own_test() -> Option<String> {
    std::env::args().skip_while(|word| word != OPTION).nth(1)
}

/// The exit code of a test's process.
pub(super) fn report(outcome: Result<(), String>) -> ExitCode {
    let Err(cause) = outcome else { return ExitCode::SUCCESS };
    eprintln!("{cause}");
    ExitCode::FAILURE
}

/// Ends the test and counts it as skipped, because the processor, the kernel or glibc lacks something. For what can be
/// installed, see [`crate::needs`].
pub fn skip(reason: &str) -> ! {
    eprintln!("\n{reason}");
    std::process::exit(SKIPPED)
}

/// Runs the test `name` in a new process.
pub(super) fn run(name: &str, tier: Tier, settings: &Settings) -> Result<Completion, Failed> {
    let folder = tempfile::tempdir()?;
    // Some recorded programs become another user.
    fs::set_permissions(&folder, Permissions::from_mode(0o755))?;
    let output = tempfile::NamedTempFile::new()?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args([OPTION, name]).current_dir(&folder).stdin(Stdio::null());
    command.stdout(output.as_file().try_clone()?).stderr(output.as_file().try_clone()?);
    command.env("TMPDIR", folder.path()).env("XDG_CACHE_HOME", &settings.cache);
    command.env("XDG_DATA_HOME", folder.path()).env_remove("RELIVE_TRACE_DIR");
    // The tests compare messages of other programs, and gdb must not ask a server for debug information.
    command.env("LC_ALL", "C.UTF-8").env_remove("LANGUAGE").env_remove("DEBUGINFOD_URLS");
    // An ordinary user's search path lacks the folders of `ip`, `chroot` and nginx. `cargo xtask setup` installs
    // a Node.js only if the system's is too old.
    command.env("PATH", format!("{REPOSITORY}/target/node/conda/bin:{}:/usr/sbin:/sbin", std::env::var("PATH")?));
    reset_signals(&mut command);
    if tier == Tier::Long && !long() {
        // The seed has chosen this test, but only `RELIVE_LONG=1` installs its large packages.
        command.env_remove("RELIVE_TEST_STRICT");
    }
    let limit = if long() || tier == Tier::Long { LIMIT_LONG } else { LIMIT };
    let started = Instant::now();
    let status = wait(command.spawn()?, started + limit)?;
    log_duration(name, started.elapsed())?;
    let printed = String::from_utf8_lossy(&fs::read(&output)?).into_owned();
    if settings.shows_output {
        eprint!("{printed}");
    }
    let status =
        status.map_err(|killed| format!("{printed}the test did not end within {limit:?}; killed:\n{killed}"))?;
    match status.code() {
        Some(0) => Ok(Completion::Completed),
        Some(SKIPPED) => Ok(Completion::ignored_with(printed.lines().last().unwrap_or_default())),
        _ => Err(format!("{printed}the test ended with {status}").into()),
    }
}

/// Starts `command` with no signal ignored or blocked. `nohup`, a shell's `&` and Python leave some ignored. But tests end
/// their programs with signals, and the report of a divergence names any signal that is ignored or blocked.
#[expect(unsafe_code, reason = "no safe function sets the action of a signal")]
pub(crate) fn reset_signals(command: &mut Command) {
    let last = libc::SIGRTMAX();
    // SAFETY: the closure calls only async-signal-safe functions, and installs no handler. A set of zeros is empty.
    unsafe {
        command.pre_exec(move || {
            for signal in 1..=last {
                libc::signal(signal, libc::SIG_DFL);
            }
            let none: libc::sigset_t = std::mem::zeroed();
            libc::sigprocmask(libc::SIG_SETMASK, &raw const none, std::ptr::null_mut());
            Ok(())
        });
    }
}

/// If the child had to be killed at the deadline, returns the list of its processes instead of a status.
fn wait(mut child: Child, deadline: Instant) -> io::Result<Result<ExitStatus, String>> {
    while Instant::now() < deadline {
        if let Some(status) = child.try_wait()? {
            return Ok(Ok(status));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    // A process may die with its parent, so all are described first.
    let killed = describe_tree(child.id());
    kill_tree(child.id());
    child.wait()?;
    Ok(Err(killed))
}

/// A line for each process, with its command and where its threads wait in the kernel.
fn describe_tree(pid: u32) -> String {
    let command = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default().replace('\0', " ");
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let waits: Vec<String> =
        threads.filter_map(|thread| fs::read_to_string(thread.path().join("wchan")).ok()).collect();
    let mut lines = format!("  {command}({})\n", waits.join(", "));
    lines.extend(timed::children(pid).into_iter().map(describe_tree));
    lines
}

/// A test stays in the runner's process group so that Ctrl-C reaches it. The group can therefore not be killed.
fn kill_tree(pid: u32) {
    let children = timed::children(pid);
    timed::kill(&pid.to_string());
    children.into_iter().for_each(kill_tree);
}

/// Appends a line to the file that `RELIVE_TEST_TIMES` names.
fn log_duration(name: &str, duration: Duration) -> io::Result<()> {
    let Some(path) = std::env::var_os("RELIVE_TEST_TIMES") else { return Ok(()) };
    let line = format!("{:.2}\t{name}\n", duration.as_secs_f64());
    let written =
        File::options().create(true).append(true).open(&path).and_then(|mut it| it.write_all(line.as_bytes()));
    written.map_err(|error| io::Error::other(format!("append to {} for RELIVE_TEST_TIMES: {error}", path.display())))
}
