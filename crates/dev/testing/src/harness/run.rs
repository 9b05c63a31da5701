//! Runs one command in its own process group, under a time limit.
//!
//! The harness starts and kills commands only here, so a hang becomes a failed test and never blocks the test suite.

use super::registry::Stop;
use super::stops::Stops;
use rustix::process::{Pid, Signal, kill_process_group};
use std::io::Read;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// How often a running command is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long a command gets to settle between printing the awaited text and receiving the signal.
const SETTLE_TIME: Duration = Duration::from_millis(300);
/// How long to wait for the end of output that is held open by processes that outlive the command.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The limits of one command.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The time after which the command's process group is killed.
    pub timeout: Duration,
    /// A signal to send once the command has printed a given text.
    pub stop: Option<Stop>,
}

/// How a command ended.
#[derive(Clone, Debug)]
pub struct Ended {
    /// The exit status as a shell gives it, 128+S for signal S. `None` if the command was killed at its timeout.
    pub status: Option<i32>,
    /// The command's standard output.
    pub stdout: Vec<u8>,
    /// The command's standard error.
    pub stderr: String,
}

impl Ended {
    /// The status in words.
    pub fn status_text(&self) -> String {
        self.status.map_or_else(|| "timed out".to_owned(), |status| format!("status {status}"))
    }

    /// The last 20 lines of standard error, where a guest may write a lot itself.
    pub fn stderr_tail(&self) -> String {
        let lines: Vec<&str> = self.stderr.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }

    /// Standard output as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }
}

/// An output stream that a separate thread collects.
struct Collected {
    bytes: Arc<Mutex<Vec<u8>>>,
    end: mpsc::Receiver<()>,
}

impl Collected {
    fn start(mut stream: impl Read + Send + 'static) -> Self {
        let bytes = Arc::new(Mutex::new(Vec::new()));
        let (done, end) = mpsc::channel();
        let shared = Arc::clone(&bytes);
        thread::spawn(move || {
            let mut block = [0; 8192];
            while let Ok(count @ 1..) = stream.read(&mut block) {
                shared.lock().expect("no reader panics").extend_from_slice(&block[..count]);
            }
            let _ = done.send(());
        });
        Collected { bytes, end }
    }

    fn contains(&self, text: &str) -> bool {
        let bytes = self.bytes.lock().expect("no reader panics");
        bytes.windows(text.len()).any(|window| window == text.as_bytes())
    }

    fn finish(self) -> Vec<u8> {
        let _ = self.end.recv_timeout(DRAIN_TIMEOUT);
        std::mem::take(&mut *self.bytes.lock().expect("no reader panics"))
    }
}

/// Runs `command` until it ends or times out, and sends it the signal in `limits`, if any.
pub fn run(command: Command, limits: &Limits) -> Ended {
    run_with_stops(command, limits, None)
}

/// Like [`run`], and also stops and continues the command's processes at random moments.
pub(super) fn run_with_stops(mut command: Command, limits: &Limits, stops: Option<Stops>) -> Ended {
    if limits.stop.is_some() {
        crate::runner::reset_signals(&mut command);
    }
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
    let mut child = command.spawn().unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
    let group = Pid::from_child(&child);
    let stdout = Collected::start(child.stdout.take().expect("piped"));
    let stderr = Collected::start(child.stderr.take().expect("piped"));
    let status = wait(&mut child, group, limits, &stdout, stops);
    // Kill whatever the command left running in its group.
    let _ = kill_process_group(group, Signal::KILL);
    let _ = child.wait();
    Ended {
        status: status.map(|status| status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0))),
        stdout: stdout.finish(),
        stderr: String::from_utf8_lossy(&stderr.finish()).into_owned(),
    }
}

fn wait(
    child: &mut Child,
    group: Pid,
    limits: &Limits,
    stdout: &Collected,
    mut stops: Option<Stops>,
) -> Option<ExitStatus> {
    let started = Instant::now();
    let mut stop = limits.stop.as_ref();
    while started.elapsed() < limits.timeout {
        if let Some(status) = child.try_wait().expect("our own child") {
            return Some(status);
        }
        if let Some(Stop { signal, .. }) = stop.filter(|stop| stdout.contains(&stop.after)) {
            thread::sleep(SETTLE_TIME);
            let _ = kill_process_group(group, (*signal).into());
            stop = None;
        }
        if let Some(stops) = &mut stops {
            stops.poll(child.id());
        }
        thread::sleep(POLL_INTERVAL);
    }
    None
}
