//! Java threads with their frames and monitors. The JDK's own `jhsdb` reads them from a core file.

mod dump;

use crate::process::Process;
use crate::{LogicalThread, Unreadable};
use relive_debuginfo::stacks::RawModule;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// The name of the library with `HotSpot`.
pub const LIBRARY: &str = "libjvm.so";

/// After this time the tool is killed, and the Java threads stay unknown. That is reported.
const TOOL_LIMIT: Duration = Duration::from_mins(3);
/// How often the launcher checks whether the tool has ended.
const TOOL_POLL: Duration = Duration::from_millis(20);

pub(crate) use dump::frame;

#[derive(Debug)]
pub(crate) struct Runtime {
    /// The JDK, which has the library in `lib/server`.
    home: PathBuf,
}

impl Runtime {
    pub(crate) fn of(module: &RawModule) -> Self {
        Self { home: Path::new(module.path()).ancestors().nth(3).unwrap_or(Path::new("/")).to_owned() }
    }

    pub(crate) fn threads(&self, process: &Process<'_>) -> Result<Vec<LogicalThread>, Unreadable> {
        // Only the tool of the same build can read a virtual machine.
        let tool = self.home.join("bin/jhsdb");
        if !tool.is_file() {
            return Err(Unreadable::Tool(format!("{} is missing; install that JDK", tool.display())));
        }
        let failed = |what: &str, cause: &dyn std::fmt::Display| Unreadable::Tool(format!("{what}: {cause}"));
        let folder = tempfile::tempdir().map_err(|cause| failed("create a folder for a core file", &cause))?;
        let core = folder.path().join("core");
        process.halted.write_core(&core).map_err(|cause| failed("write a core file", &cause))?;
        let mut command = Command::new(&tool);
        command.args(["-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC", "jstack", "--core"]).arg(&core);
        command.arg("--exe").arg(process.halted.program().unwrap_or(&tool)).stdin(Stdio::null());
        // The process may name `/` as its JDK, where `bin/jhsdb` is a link.
        let installed = tool.canonicalize().map_err(|cause| failed("find jhsdb", &cause))?;
        let home = installed.ancestors().nth(2).unwrap_or(&installed);
        let start = |command: &mut Command| process.halted.start_tool(command, home, folder.path());
        let printed = run(&mut command, start, folder.path()).map_err(|cause| failed("run jhsdb", &cause))?;
        let mut threads = dump::threads(&printed.output, process.threads);
        if threads.is_empty() {
            return Err(failed("jhsdb found none", &printed.errors.lines().next().unwrap_or_default()));
        }
        if !printed.status.success() || printed.output.contains("\nError occurred during stack walking") {
            threads.push(LogicalThread::unread("jhsdb could not read all Java threads"));
        }
        Ok(threads)
    }
}

struct Printed {
    status: ExitStatus,
    output: String,
    errors: String,
}

/// Runs `command` for a limited time. It writes to files in `folder`, which unlike pipes need no reader meanwhile.
fn run(
    command: &mut Command,
    start: impl FnOnce(&mut Command) -> io::Result<Child>,
    folder: &Path,
) -> io::Result<Printed> {
    let output = folder.join("output");
    let errors = folder.join("errors");
    let mut child = start(command.stdout(File::create(&output)?).stderr(File::create(&errors)?))?;
    let read = |path: &Path| fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let started = Instant::now();
    while started.elapsed() < TOOL_LIMIT {
        if let Some(status) = child.try_wait()? {
            return Ok(Printed { status, output: read(&output)?, errors: read(&errors)? });
        }
        std::thread::sleep(TOOL_POLL);
    }
    child.kill()?;
    child.wait()?;
    Err(io::ErrorKind::TimedOut.into())
}
