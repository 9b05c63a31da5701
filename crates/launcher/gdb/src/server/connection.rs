//! The socket to gdb, and the loop that passes its packets to the target.

use super::DebugError;
use super::packets::{self, packet};
use super::peer::Users;
use super::target::Debuggee;
use gdbstub::conn::Connection;
use gdbstub::stub::state_machine::GdbStubStateMachine as State;
use gdbstub::stub::{DisconnectReason, GdbStub, GdbStubError, MultiThreadStopReason};
use relive_checkpoints::timeline::Interrupt;
use relive_processes::launch::signals::BlockedSignals;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::Mode;
use rustix::process::{Signal, umask};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

/// The longest packet. gdb reads memory in pieces of half this size.
const PACKET_BYTES: usize = 1 << 15;

/// A socket on which the server waits for one client.
#[derive(Debug)]
pub enum Listener {
    /// A Unix socket that only its owner may use. Dropping the listener removes it.
    Unix(UnixListener, PathBuf),
    /// A TCP port of the loopback interface.
    Tcp(TcpListener),
}

impl Listener {
    /// Listens on a port of the loopback interface if `address` is `PORT`, `:PORT` or `localhost:PORT`, and otherwise on the
    /// Unix socket with that path. Port 0 chooses a free one.
    ///
    /// # Errors
    /// [`DebugError::Listen`] if the address is taken or invalid.
    pub fn bind(address: &Path) -> Result<Self, DebugError> {
        let text = address.to_string_lossy();
        let bound = match text.rsplit_once(':').unwrap_or(("", &text)) {
            (host, port)
                if port.is_empty() || !port.bytes().all(|byte| byte.is_ascii_digit()) || host.contains('/') =>
            {
                Self::unix(address)
            }
            ("" | "localhost" | "127.0.0.1", port) => Self::tcp(port),
            (_, port) => Err(io::Error::other(format!(
                "a client can run code as you, so the server listens only on 127.0.0.1; use localhost:{port}, and ssh -L \
                 from another machine"
            ))),
        };
        bound.map_err(|cause| DebugError::Listen { address: address.to_owned(), cause })
    }

    pub(super) fn tcp(port: &str) -> io::Result<Self> {
        let port: u16 = port.parse().map_err(|_| io::Error::other("a port is at most 65535"))?;
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map(Self::Tcp)
    }

    pub(super) fn unix(path: &Path) -> io::Result<Self> {
        if path.to_string_lossy().contains(':') {
            return Err(io::Error::other("gdb takes a colon for HOST:PORT; use localhost:PORT, or a path without one"));
        }
        let before = umask(Mode::RWXG | Mode::RWXO);
        let bound = UnixListener::bind(path);
        umask(before);
        bound.map(|listener| Self::Unix(listener, path.to_owned()))
    }

    /// The argument of gdb's `target extended-remote`.
    pub fn address(&self) -> String {
        match self {
            Self::Unix(_, path) => path.display().to_string(),
            Self::Tcp(listener) => listener.local_addr().map_or_else(|_| String::new(), |address| address.to_string()),
        }
    }

    /// Waits for a client. Returns `None` if the server must end first.
    pub(super) fn accept(&self, users: Users, ending: &Ending<'_>) -> io::Result<Option<File>> {
        let descriptor = match self {
            Self::Unix(listener, _) => listener.as_fd(),
            Self::Tcp(listener) => listener.as_fd(),
        };
        while ending.wait_for(descriptor)? {
            let stream = match self {
                Self::Unix(listener, _) => return Ok(Some(OwnedFd::from(listener.accept()?.0).into())),
                Self::Tcp(listener) => listener.accept()?.0,
            };
            if users.admit(&stream) {
                stream.set_nodelay(true)?;
                return Ok(Some(OwnedFd::from(stream).into()));
            }
            log::debug!("refused a client that is not this user's");
        }
        Ok(None)
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Self::Unix(_, path) = self {
            let _ = std::fs::remove_file(path);
        }
    }
}

/// The other reasons to end a session: a termination signal, or the exit of gdb.
pub(super) struct Ending<'a> {
    pub(super) blocked: &'a BlockedSignals,
    /// The pidfd of a gdb that relive has started. Ctrl-C is meant for that gdb then.
    pub(super) gdb: Option<BorrowedFd<'a>>,
}

impl Ending<'_> {
    pub(super) fn is_signalled(&self) -> bool {
        self.blocked.last();
        self.blocked.termination_signal().is_some_and(|signal| self.gdb.is_none() || signal != Signal::INT.as_raw())
    }

    /// Waits until `descriptor` is readable. Returns `false` if the server must end instead.
    fn wait_for(&self, descriptor: BorrowedFd<'_>) -> io::Result<bool> {
        loop {
            let all = [descriptor, self.blocked.descriptor()].into_iter().chain(self.gdb);
            let mut sources: Vec<_> = all.map(|it| PollFd::from_borrowed_fd(it, PollFlags::IN)).collect();
            rustix::io::retry_on_intr(|| poll(&mut sources, None))?;
            let is_ready = |index| sources.get(index).is_some_and(|it: &PollFd<'_>| !it.revents().is_empty());
            if is_ready(0) || is_ready(2) || self.is_signalled() {
                return Ok(is_ready(0));
            }
        }
    }
}

/// What a client debugs: one process, or the ranks of a job.
pub(super) trait Served<'a> {
    /// The process that the present packet, or the last stop, is about.
    fn process(&mut self) -> &mut Debuggee<'a>;

    /// The reply to the packet with this body, unless that is left to `gdbstub`.
    fn reply_to(&mut self, body: &str, interrupt: Interrupt<'_>) -> Result<Option<Vec<u8>>, DebugError>;

    /// Moves as the client has asked.
    fn go(&mut self, interrupt: Interrupt<'_>) -> Result<MultiThreadStopReason<u64>, DebugError>;
}

impl<'a> Served<'a> for Debuggee<'a> {
    fn process(&mut self) -> &mut Self {
        self
    }

    fn reply_to(&mut self, body: &str, _: Interrupt<'_>) -> Result<Option<Vec<u8>>, DebugError> {
        Ok(self.answer_extension(body))
    }

    fn go(&mut self, interrupt: Interrupt<'_>) -> Result<MultiThreadStopReason<u64>, DebugError> {
        self.execute(interrupt)
    }
}

/// The sending half of the socket.
struct Sender<'a> {
    socket: &'a File,
    pending: Vec<u8>,
    is_lldb: bool,
    /// What to add to the reply to `qSupported`.
    features: String,
    /// What to add to the next stop reply.
    event: Option<String>,
}

impl Connection for Sender<'_> {
    type Error = io::Error;

    fn write(&mut self, byte: u8) -> io::Result<()> {
        self.pending.push(byte);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        let mut sent = packets::with_extensions(std::mem::take(&mut self.pending), &self.features);
        if let Some(event) = self.event.take() {
            sent = packets::with_event(&sent, &event);
        }
        self.socket.write_all(&if self.is_lldb { packets::quiet_library_stop(sent) } else { sent })
    }
}

/// Returns the client's next byte, or `None` if the session is over.
fn next_byte(receiver: &mut BufReader<&File>, ending: &Ending<'_>) -> io::Result<Option<u8>> {
    if receiver.buffer().is_empty() && !ending.wait_for(receiver.get_ref().as_fd())? {
        return Ok(None);
    }
    let byte = match receiver.fill_buf() {
        Err(error) if error.kind() == io::ErrorKind::ConnectionReset => None,
        other => other?.first().copied(),
    };
    receiver.consume(usize::from(byte.is_some()));
    Ok(byte)
}

/// If `first` begins a packet that `gdbstub` does not know, takes the rest of it and returns the reply. A client writes a
/// packet in one piece.
fn answer_extension<'a>(
    first: u8,
    receiver: &mut BufReader<&File>,
    served: &mut impl Served<'a>,
    ending: &Ending<'_>,
) -> Result<Option<Vec<u8>>, DebugError> {
    const CHECKSUM_BYTES: usize = 3;
    if first != b'$' {
        return Ok(None);
    }
    let rest = receiver.buffer();
    let length = rest.iter().position(|&byte| byte == b'#').filter(|length| length + CHECKSUM_BYTES <= rest.len());
    let body = length.and_then(|length| str::from_utf8(&rest[..length]).ok()).unwrap_or_default();
    let reply = served.reply_to(body, &mut || ending.is_signalled())?;
    if reply.is_some() {
        receiver.consume(body.len() + CHECKSUM_BYTES);
    }
    Ok(reply)
}

/// The packets that print the lines which `debuggee` has for gdb's console.
fn take_messages(debuggee: &mut Debuggee<'_>) -> Vec<u8> {
    let encoded = |message: String| message.bytes().fold("O".to_owned(), |text, byte| format!("{text}{byte:02x}"));
    debuggee.messages.drain(..).flat_map(|message| packet(encoded(message).as_bytes())).collect()
}

/// Whether the client has sent Ctrl-C or has gone. It sends nothing else while the process runs.
fn is_interrupted(receiver: &BufReader<&File>) -> bool {
    let mut source = [PollFd::new(receiver.get_ref(), PollFlags::IN)];
    !receiver.buffer().is_empty() || poll(&mut source, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })) == Ok(1)
}

fn failure(error: GdbStubError<DebugError, io::Error>) -> DebugError {
    let text = error.to_string();
    error.into_target_error().unwrap_or(DebugError::Protocol(text))
}

/// Serves the client at `socket` until it leaves.
pub(super) fn serve<'a>(socket: &File, served: &mut impl Served<'a>, ending: &Ending<'_>) -> Result<(), DebugError> {
    const CTRL_C: u8 = 3;
    let mut receiver = BufReader::new(socket);
    let sender =
        Sender { socket, pending: Vec::new(), is_lldb: false, features: served.process().features(), event: None };
    let builder = GdbStub::builder(sender).packet_buffer_size(PACKET_BYTES);
    let stub = builder.build().map_err(|error| DebugError::Protocol(error.to_string()))?;
    let mut state = stub.run_state_machine(served.process()).map_err(failure)?;
    // gdb continues by itself after a new library, so an interrupt that meets such a stop still holds.
    let (mut is_at_library, mut has_interrupt) = (false, false);
    loop {
        state = match state {
            State::Idle(mut idle) => {
                // An acknowledgement is not flushed by itself.
                idle.borrow_conn().flush()?;
                let Some(byte) = next_byte(&mut receiver, ending)? else { return Ok(()) };
                let is_command = receiver.buffer().starts_with(b"qRcmd,");
                if let Some(reply) = answer_extension(byte, &mut receiver, served, ending)? {
                    idle.borrow_conn().pending.push(b'+');
                    if is_command {
                        idle.borrow_conn().pending.extend(take_messages(served.process()));
                    }
                    idle.borrow_conn().pending.extend(packet(&reply));
                    Ok(idle.into())
                } else {
                    if byte == b'$' {
                        idle.borrow_conn().features = served.process().features();
                    }
                    idle.incoming_data(served.process(), byte)
                }
            }
            State::Running(mut running) => {
                running.borrow_conn().flush()?;
                let stop = served.go(&mut || has_interrupt || is_interrupted(&receiver) || ending.is_signalled())?;
                let has_byte = is_interrupted(&receiver);
                if ending.is_signalled() || has_byte && next_byte(&mut receiver, ending)? != Some(CTRL_C) {
                    return Ok(());
                }
                is_at_library = matches!(stop, MultiThreadStopReason::Library(_));
                has_interrupt = is_at_library && (has_interrupt || has_byte);
                running.borrow_conn().pending.extend(take_messages(served.process()));
                running.borrow_conn().is_lldb = served.process().client.is_lldb;
                let (stop, event) = served.process().forks.report(stop);
                running.borrow_conn().event = event;
                running.report_stop(served.process(), stop)
            }
            // The process has halted already.
            State::CtrlCInterrupt(late) => {
                has_interrupt = is_at_library;
                late.interrupt_handled(served.process(), None::<MultiThreadStopReason<u64>>)
            }
            State::Disconnected(over) => match over.get_reason() {
                DisconnectReason::TargetExited(_) | DisconnectReason::TargetTerminated(_) => Ok(over.return_to_idle()),
                DisconnectReason::Disconnect if served.process().forks.is_child_followed() => {
                    return Err(DebugError::Child);
                }
                DisconnectReason::Disconnect | DisconnectReason::Kill => return Ok(()),
            },
        }
        .map_err(failure)?;
    }
}
