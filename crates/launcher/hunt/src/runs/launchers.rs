//! The `relive record --for-hunt` processes that make the runs of a hunt, and what a hunt says to them.
//!
//! Starting a launcher costs as much as a short run, so each makes one run after the other. Its standard input is a socket.
//! The hunt sends a [`Request`] as a line of JSON, and the launcher sends one byte once the trace is complete. A launcher
//! exits instead if it has failed, or if it has lost a process of the run, which could join the next run.
//!
//! The descriptors of a run's shared files come with its request. An isolated run could not open those of the hunt.

use super::company::Company;
use super::footprint::private_folders;
use super::shared_file::SharedFile;
use crate::{HuntError, HuntOptions};
use relive_processes::isolation::Isolation;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::{Outcome, SupervisedChild};
use relive_processes::leftovers::GRACE;
use relive_processes::procfs;
use relive_session::record::Plan;
use rustix::io::{Errno, retry_on_intr};
use rustix::net::{
    self, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
};
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;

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
pub struct Requests {
    socket: UnixStream,
    /// The shared files of the present run.
    files: Vec<OwnedFd>,
}

impl Requests {
    /// Takes the socket that the launcher has got as its standard input.
    pub fn new(socket: OwnedFd) -> Self {
        Self { socket: socket.into(), files: Vec::new() }
    }

    /// Waits for the next run. Returns `None` once the hunt has ended.
    ///
    /// # Errors
    /// If the request is damaged.
    pub fn receive(&mut self) -> serde_json::Result<Option<Request>> {
        let (mut line, mut bytes) = (Vec::new(), [0; 4096]);
        self.files.clear();
        while line.last() != Some(&b'\n') {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let receive = || {
                net::recvmsg(&self.socket, &mut [IoSliceMut::new(&mut bytes)], &mut control, RecvFlags::CMSG_CLOEXEC)
            };
            let Ok(count @ 1..) = retry_on_intr(receive).map(|message| message.bytes) else { return Ok(None) };
            line.extend(&bytes[..count]);
            if let Some(RecvAncillaryMessage::ScmRights(files)) = control.drain().next() {
                self.files.extend(files);
            }
        }
        let mut request: Request = serde_json::from_slice(&line)?;
        let mut paths = self.files.iter().map(|file| procfs::descriptor_path(std::process::id(), file.as_raw_fd()));
        for path in [&mut request.plan.script, &mut request.plan.stalls] {
            *path = path.take().and_then(|_| paths.next());
        }
        Ok(Some(request))
    }

    /// Whether the hunt has interrupted the run. It then ends the remaining processes itself, once they have cleaned up.
    pub fn is_interrupted(&self) -> bool {
        matches!(net::recv(&self.socket, &mut [0], RecvFlags::DONTWAIT), Ok((1, _)))
    }

    /// Says that the trace is complete, and that no process of the run is left.
    pub fn report_done(&mut self) {
        // If the hunt has ended, `receive` says so.
        let _ = self.socket.write_all(&[0]);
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

    /// See [`Requests::is_interrupted`]. The launcher gets no further run.
    pub(crate) fn note_interruption(&self) {
        // If that fails, the launcher has ended.
        let _ = self.socket.as_ref().map(|socket| send(socket, &[0], &[]));
    }

    /// Readable once [`Launcher::reply`] may have news.
    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        self.socket.as_ref().map_or(self.child.descriptor(), AsFd::as_fd)
    }

    pub(crate) fn reply(&mut self) -> io::Result<Reply> {
        if let Some(socket) = &self.socket {
            match net::recv(socket, &mut [0], RecvFlags::DONTWAIT) {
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

fn send(mut socket: &UnixStream, line: &[u8], files: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    assert!(files.is_empty() || control.push(SendAncillaryMessage::ScmRights(files)), "a run has at most two files");
    let sent = net::sendmsg(socket, &[IoSlice::new(line)], &mut control, net::SendFlags::NOSIGNAL)?;
    socket.write_all(&line[sent..])
}

/// What one run at a time can use: a launcher that waits, and the namespaces of `--isolate`.
#[derive(Debug)]
pub(super) struct Seat {
    launcher: Option<Launcher>,
    isolation: Option<Isolation>,
}

impl Seat {
    /// Makes `command` run in the namespaces, if there are any.
    pub(super) fn enter(&self, command: &mut Command) -> io::Result<()> {
        self.isolation.iter().try_for_each(|isolation| isolation.enter(command))
    }

    /// Gives `request` to the launcher that waits, or else to a new one. `files` are its script and its stalls.
    pub(super) fn record(
        &mut self,
        options: &HuntOptions<'_>,
        mut request: Request,
        files: [Option<&SharedFile>; 2],
        blocked: &BlockedSignals,
    ) -> io::Result<Launcher> {
        let [stdout, stderr] = request.output.each_ref().map(File::create);
        stdout?;
        let stderr = stderr?;
        // The launcher fills in the paths.
        [request.plan.script, request.plan.stalls] = files.map(|file| file.map(|_| String::new()));
        let files: Vec<_> = files.into_iter().flatten().map(SharedFile::descriptor).collect();
        let mut line = serde_json::to_vec(&request)?;
        line.push(b'\n');
        // A signal may have ended it meanwhile.
        let takes_it = |it: &Launcher| it.socket.as_ref().is_some_and(|socket| send(socket, &line, &files).is_ok());
        if let Some(launcher) = self.launcher.take().filter(takes_it) {
            return Ok(launcher);
        }
        let (socket, stdin) = UnixStream::pair()?;
        send(&socket, &line, &files)?;
        let mut command = Command::new(options.relive);
        command.args(["record", "--quiet", "--chaos", "--for-hunt"]);
        command.args(options.record_options).arg("--").args(options.command);
        options.test_programs.inspect(|programs| programs.prepare(&mut command));
        // The launcher's standard error is kept as the program's, and is searched for the launcher's last message.
        command.env_remove(relive_processes::ENV_LOG);
        command.stdin(OwnedFd::from(stdin)).stdout(Stdio::null()).stderr(stderr);
        // A signal from the terminal reaches only the hunt, which decides what becomes of each run.
        command.process_group(0);
        self.enter(&mut command)?;
        let child = SupervisedChild::new(blocked.with_original_state(|| command.spawn())?)?;
        Ok(Launcher { child, socket: Some(socket) })
    }

    /// Takes back a launcher whose reply was [`Reply::Done`].
    pub(super) fn keep(&mut self, launcher: Launcher) {
        self.launcher = Some(launcher);
    }
}

/// The seats that no run has, and the runs that have the others.
#[derive(Debug, Default)]
pub(crate) struct Launchers {
    idle: Vec<Seat>,
    pub(super) company: Company,
}

impl Launchers {
    pub(super) fn take(&mut self, options: &HuntOptions<'_>) -> Result<Seat, HuntError> {
        if let Some(seat) = self.idle.pop() {
            return Ok(seat);
        }
        let isolation = options.is_isolated.then(|| Isolation::new(&private_folders(), options.scratch));
        Ok(Seat { launcher: None, isolation: isolation.transpose()? })
    }

    pub(super) fn give_back(&mut self, seat: Seat) {
        self.idle.push(seat);
    }
}
