//! Opens for a confined process the few files that Landlock cannot grant it alone; see [`Request`].
//!
//! The process is not trusted. It gets only files of its own, which it names by no path.

use relive_processes::procfs;
use relive_processes::syscalls::pass_descriptor;
use relive_sys::linux::confinement::Request;
use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SocketFlags, SocketType, recvmsg, sockopt,
};
use std::fs::File;
use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::thread;

/// Answers the requests of one replay.
#[derive(Debug)]
pub struct Server<F> {
    /// Whether the process with this id belongs to the replay.
    pub is_member: F,
    /// The folder in which the server of the race detector's queries listens, and the name of its socket.
    pub queries: Option<(PathBuf, &'static str)>,
}

impl<F: Fn(u32) -> bool + Send + 'static> Server<F> {
    /// Returns the socket for the replay. A thread answers until every process has closed it.
    ///
    /// # Errors
    /// If the socket or the thread cannot be created.
    pub fn start(self) -> io::Result<OwnedFd> {
        let (own, other) =
            rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        // The kernel then says who has sent each request.
        sockopt::set_socket_passcred(&own, true)?;
        thread::Builder::new().name("relive-requests".to_owned()).spawn(move || while self.answer_next(&own) {})?;
        Ok(other)
    }

    /// Returns `false` when no request can follow.
    fn answer_next(&self, socket: &OwnedFd) -> bool {
        let mut bytes = [0; _];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmCredentials(1), ScmRights(1))];
        let mut passed = RecvAncillaryBuffer::new(&mut space);
        match recvmsg(socket, &mut [IoSliceMut::new(&mut bytes)], &mut passed, RecvFlags::CMSG_CLOEXEC) {
            Ok(received) if received.bytes > 0 => {}
            ended => return matches!(ended, Err(Errno::INTR)),
        }
        let (mut sender, mut client) = (None, None);
        for message in passed.drain() {
            match message {
                RecvAncillaryMessage::ScmCredentials(it) => sender = Some(it.pid.as_raw_pid().cast_unsigned()),
                RecvAncillaryMessage::ScmRights(descriptors) => client = descriptors.last(),
                _ => {}
            }
        }
        if let (Some(request), Some(sender), Some(client)) = (Request::from_bytes(bytes), sender, client)
            && let Err(cause) = self.open(request, sender).and_then(|it| pass_descriptor(client.as_fd(), it.as_fd()))
        {
            log::debug!("pid {sender} does not get {request:?}: {cause}");
        }
        true
    }

    fn open(&self, request: Request, sender: u32) -> io::Result<OwnedFd> {
        let own = |name: &str| File::options().write(true).open(procfs::path(sender, name)).map(OwnedFd::from);
        let opened = match request {
            Request::Memory => own("mem")?,
            Request::ThreadName(tid) => own(&format!("task/{tid}/comm"))?,
            Request::Queries => {
                let (folder, name) = self.queries.as_ref().ok_or(io::ErrorKind::NotFound)?;
                // The folder's path may be too long for a socket address.
                let folder = File::open(folder)?;
                return Ok(UnixStream::connect(format!("{}/{name}", procfs::own_descriptor_path(&folder)))?.into());
            }
        };
        // The sender may have ended before the file was opened, and left its id to another process.
        if (self.is_member)(sender) { Ok(opened) } else { Err(io::ErrorKind::PermissionDenied.into()) }
    }
}
