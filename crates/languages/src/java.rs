//! Java threads with their frames and monitors. The JDK's own `jhsdb` reads them from a core file.

mod dump;

use crate::process::Process;
use crate::{LogicalThread, Unreadable};
use relive_findings::raw::RawModule;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The name of the library with `HotSpot`.
pub const LIBRARY: &str = "libjvm.so";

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
        let output = command.output().map_err(|cause| failed("run jhsdb", &cause))?;
        let threads = dump::threads(&String::from_utf8_lossy(&output.stdout));
        if threads.is_empty() {
            let said = String::from_utf8_lossy(&output.stderr);
            return Err(failed("jhsdb found none", &said.lines().next().unwrap_or_default()));
        }
        Ok(threads)
    }
}
