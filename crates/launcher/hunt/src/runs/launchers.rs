//! The `relive record --for-hunt` processes that make the runs of a hunt, and what a hunt says to them.
//!
//! Starting a launcher costs as much as a short run, so each makes one run after the other. Its standard input is a socket.
//! The hunt sends a [`Request`] as a line of JSON, and the launcher sends one byte once the trace is complete. A launcher
//! exits instead if it has failed, or if it has lost a process of the run, which could join the next run.

use crate::HuntOptions;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::{Outcome, SupervisedChild};
use relive_session::record::Plan;
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::time::Duration;

/// How long a relive process may take to remove its files after a request to exit. It is then killed.
pub(crate) const GRACE: Duration = Duration::from_secs(2);

/// One run.
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    /// The folder to create for the trace.
    pub trace: OsString,
    /// The empty files for the standard output and the standard error, of the program and of the launcher.
    pub output: [OsString; 2],
    /// The process id of the hunt.
    pub hunt: u32,
    /// The seed.
    pub seed: u64,
    /// The program is killed after this time.
    pub timeout: Duration,
    /// What steers the run.
    pub plan: Plan,
}

/// A launcher's end of the socket.
#[derive(Debug)]
pub struct Requests(BufReader<UnixStream>);

impl Requests {
    /// Takes the socket that the launcher has got as its standard input.
    pub fn new(socket: OwnedFd) -> Self {
        Self(BufReader::new(socket.into()))
    }

    /// Waits for the next run. Returns `None` once the hunt has ended.
    ///
    /// # Errors
    /// If the request is damaged.
    pub fn receive(&mut self) -> serde_json::Result<Option<Request>> {
        let mut line = Vec::new();
        match self.0.read_until(b'\n', &mut line) {
            Ok(0) | Err(_) => Ok(None),
            Ok(_) => serde_json::from_slice(&line).map(Some),
        }
    }

    /// Says that the trace is complete, and that no process of the run is left.
    pub fn report_done(&mut self) {
        // If the hunt has ended, `receive` says so.
        let _ = self.0.get_mut().write_all(&[0]);
    }
}

/// What a launcher has done with its run.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reply {
    Busy,
    /// It can make another one.
    Done,
    Ended(Outcome),
}

/// A hunt's end of a launcher. Dropping it ends the process.
#[derive(Debug)]
pub(crate) struct Launcher {
    child: SupervisedChild,
    /// `None` once either side has closed it.
    socket: Option<UnixStream>,
}

impl Launcher {
    pub(crate) fn pid(&self) -> u32 {
        self.child.pid()
    }

    /// Readable once [`Launcher::reply`] may have news.
    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        self.socket.as_ref().map_or(self.child.descriptor(), AsFd::as_fd)
    }

    pub(crate) fn reply(&mut self) -> io::Result<Reply> {
        if let Some(socket) = &self.socket {
            match recv(socket, &mut [0], RecvFlags::DONTWAIT) {
                Ok((1, _)) => return Ok(Reply::Done),
                Err(Errno::AGAIN | Errno::INTR) => return Ok(Reply::Busy),
                _ => self.socket = None,
            }
        }
        Ok(self.child.try_wait()?.map_or(Reply::Busy, Reply::Ended))
    }
}

impl Drop for Launcher {
    fn drop(&mut self) {
        self.socket = None;
        self.child.kill_after(GRACE);
    }
}

/// The launchers that wait for a run.
#[derive(Debug, Default)]
pub(crate) struct Launchers {
    idle: Vec<Launcher>,
}

impl Launchers {
    /// Gives `request` to a launcher that waits, or else to a new one.
    pub(crate) fn start(
        &mut self,
        options: &HuntOptions<'_>,
        request: &Request,
        blocked: &BlockedSignals,
    ) -> io::Result<Launcher> {
        let [stdout, stderr] = request.output.each_ref().map(File::create);
        stdout?;
        let stderr = stderr?;
        let mut line = serde_json::to_vec(request)?;
        line.push(b'\n');
        while let Some(mut launcher) = self.idle.pop() {
            // A signal to the process group may have ended it meanwhile.
            if launcher.socket.as_mut().is_some_and(|socket| socket.write_all(&line).is_ok()) {
                return Ok(launcher);
            }
        }
        let (mut socket, stdin) = UnixStream::pair()?;
        socket.write_all(&line)?;
        let mut command = Command::new(options.relive);
        command.args(["record", "--quiet", "--chaos", "--for-hunt"]);
        command.args(options.record_options).arg("--").args(options.command);
        options.test_programs.inspect(|programs| programs.prepare(&mut command));
        // The launcher's standard error is kept as the program's, and is searched for the launcher's last message.
        command.env_remove(relive_processes::ENV_LOG);
        command.stdin(OwnedFd::from(stdin)).stdout(Stdio::null()).stderr(stderr);
        let child = SupervisedChild::new(blocked.with_original_state(|| command.spawn())?)?;
        Ok(Launcher { child, socket: Some(socket) })
    }

    /// Takes back a launcher whose reply was [`Reply::Done`].
    pub(crate) fn keep(&mut self, launcher: Launcher) {
        self.idle.push(launcher);
    }
}
