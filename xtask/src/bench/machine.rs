//! Describes the machine, date and revision for the header of a benchmark report.

use crate::run;
use std::fs;
use std::process::Command;

/// Where and when a benchmark ran.
#[derive(Debug, serde::Serialize)]
pub(crate) struct Machine {
    /// The date in UTC.
    pub(crate) date: String,
    /// Processor model.
    pub(crate) processor: String,
    /// The number of processors that this process may use.
    pub(crate) processors: usize,
    /// Kernel release.
    pub(crate) kernel: String,
    /// The versions of the C library and the compilers.
    pub(crate) tools: String,
    /// The Git revision, followed by `+` if there are uncommitted changes outside `bench`.
    pub(crate) revision: String,
    /// The load average before the first measurement, which should be close to zero.
    pub(crate) load: String,
}

impl Machine {
    /// Collects the description. Anything that cannot be determined is reported as "unknown".
    pub(crate) fn describe() -> Self {
        let file = |path: &str| fs::read_to_string(path).ok().map(|text| text.trim().to_owned());
        let unknown = || "unknown".to_owned();
        let processor = file("/proc/cpuinfo").and_then(|text| {
            let line = text.lines().find(|l| l.starts_with("model name"))?;
            Some(line.split_once(':')?.1.trim().to_owned())
        });
        let first_line = |text: String| text.lines().next().unwrap_or_default().to_owned();
        let tools = [("ldd", "--version"), ("cc", "--version"), ("rustc", "--version")]
            .map(|(program, argument)| first_line(printed(program, &[argument]).unwrap_or_else(unknown)));
        Self {
            date: printed("date", &["-u", "+%F"]).unwrap_or_else(unknown),
            processor: processor.unwrap_or_else(unknown),
            processors: std::thread::available_parallelism().map_or(1, usize::from),
            kernel: file("/proc/sys/kernel/osrelease").unwrap_or_else(unknown),
            tools: tools.join("; "),
            revision: revision().unwrap_or_else(unknown),
            load: file("/proc/loadavg")
                .map_or_else(unknown, |text| text.split_whitespace().take(3).collect::<Vec<_>>().join(" ")),
        }
    }
}

fn revision() -> Option<String> {
    let revision = printed("git", &["rev-parse", "--short=12", "HEAD"])?;
    let changed = printed("git", &["status", "--porcelain", "--untracked-files=no", "--", ":!bench"])?;
    Some(if changed.is_empty() { revision } else { format!("{revision}+") })
}

fn printed(program: &str, args: &[&str]) -> Option<String> {
    let output = run::capture(Command::new(program).args(args).current_dir(run::root())).ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
