//! Requests a file descriptor from another process, which passes it with `SCM_RIGHTS`.
//!
//! The runtime gets descriptors from the launcher this way. The Unix socket has an abstract name, so it needs no file
//! permissions, and no inherited descriptor that the program might close.

use crate::linux::constants::neg_errno::EINTR;
use crate::linux::syscall::number::{CONNECT, GETSOCKOPT, RECVMSG, SENDMSG, SENDTO, SOCKET, SOCKETPAIR};
use crate::linux::syscall::{self, syscall6};

const AF_UNIX: usize = 1;
const SOCK_STREAM_CLOEXEC: usize = 1 | 0o2_000_000;
const MSG_NOSIGNAL: usize = 0x4000;
const SOL_SOCKET: i32 = 1;
const SCM_RIGHTS: i32 = 1;

/// `struct sockaddr_un`.
#[repr(C)]
struct Address {
    family: u16,
    path: [u8; 108],
}

/// `struct iovec`.
#[repr(C)]
struct IoVec {
    base: usize,
    length: usize,
}

/// `struct cmsghdr`, followed by one descriptor.
#[repr(C, align(8))]
struct FdControlMessage {
    length: usize,
    level: i32,
    kind: i32,
    descriptor: i32,
}

/// `struct msghdr`.
#[repr(C)]
struct Message {
    name: usize,
    name_length: u32,
    iovs: usize,
    iov_count: usize,
    control: usize,
    control_length: usize,
    flags: i32,
}

impl Message {
    fn new(iov: *const IoVec, passed: *mut FdControlMessage) -> Self {
        Self {
            name: 0,
            name_length: 0,
            iovs: iov.expose_provenance(),
            iov_count: 1,
            control: passed.expose_provenance(),
            control_length: size_of::<FdControlMessage>(),
            flags: 0,
        }
    }
}

/// Sends `request` to the process `owner`, which listens on the abstract socket `name`, and returns the descriptor it
/// replies with, close-on-exec. `None` if it sends none, or if another process listens there.
pub fn request_fd(name: &[u8], owner: u32, request: &[u8]) -> Option<u32> {
    let socket = new_socket()?;
    let sent = connect(socket, 1, name) && listener(socket) == Some(owner) && send(socket, request);
    let got = if sent { receive(socket) } else { None };
    syscall::close(socket);
    got
}

/// Like [`request_fd`], through a connected socket that other processes share. So that each gets its own reply, the
/// request carries one end of a new pair of sockets.
pub fn request_fd_through(shared: u32, request: &[u8]) -> Option<u32> {
    let mut ends = [0u32; 2];
    // SAFETY: the kernel writes two descriptors.
    if unsafe { syscall6(SOCKETPAIR, AF_UNIX, SOCK_STREAM_CLOEXEC, 0, ends.as_mut_ptr().expose_provenance(), 0, 0) }
        != 0
    {
        return None;
    }
    let iov = IoVec { base: request.as_ptr().expose_provenance(), length: request.len() };
    let length = core::mem::offset_of!(FdControlMessage, descriptor) + size_of::<i32>();
    let mut passed = FdControlMessage { length, level: SOL_SOCKET, kind: SCM_RIGHTS, descriptor: ends[1] as i32 };
    let message = Message::new(&raw const iov, &raw mut passed);
    let from = (&raw const message).expose_provenance();
    // SAFETY: the message points to the request and to a local with one descriptor.
    let sent = retry_on_eintr(|| unsafe { syscall6(SENDMSG, shared as usize, from, MSG_NOSIGNAL, 0, 0, 0) });
    syscall::close(ends[1]);
    let got = if sent > 0 { receive(ends[0]) } else { None };
    syscall::close(ends[0]);
    got
}

/// Sends `request` to the socket at `path`, and returns the connection.
pub fn send_request(path: &[u8], request: &[u8]) -> Option<u32> {
    let socket = new_socket()?;
    if connect(socket, 0, path) && send(socket, request) {
        return Some(socket);
    }
    syscall::close(socket);
    None
}

fn new_socket() -> Option<u32> {
    // SAFETY: no pointers.
    u32::try_from(unsafe { syscall6(SOCKET, AF_UNIX, SOCK_STREAM_CLOEXEC, 0, 0, 0, 0) }).ok()
}

/// Repeats `call` while it fails with `EINTR`.
fn retry_on_eintr(call: impl Fn() -> isize) -> isize {
    loop {
        let result = call();
        if result != EINTR {
            return result;
        }
    }
}

/// `zeros` is 1 for an abstract name, and 0 for a path.
fn connect(socket: u32, zeros: usize, name: &[u8]) -> bool {
    let mut address = Address { family: 1, path: [0; 108] };
    let Some(path) = address.path.get_mut(zeros..zeros + name.len()) else { return false };
    path.copy_from_slice(name);
    // The family, the leading NUL of an abstract name, and the name.
    let length = size_of::<u16>() + zeros + name.len();
    // SAFETY: an address of this length.
    retry_on_eintr(|| unsafe { syscall6(CONNECT, socket as usize, (&raw const address).addr(), length, 0, 0, 0) }) == 0
}

/// Sends the request without raising `SIGPIPE` if the peer has closed.
pub fn send(socket: u32, request: &[u8]) -> bool {
    let (from, length) = (request.as_ptr().addr(), request.len());
    // SAFETY: `request` is readable for its length.
    retry_on_eintr(|| unsafe { syscall6(SENDTO, socket as usize, from, length, MSG_NOSIGNAL, 0, 0) }) == length as isize
}

/// The id of the process that called `listen`.
fn listener(socket: u32) -> Option<u32> {
    const SO_PEERCRED: usize = 17;
    let (mut identity, mut length) = ([0u32; 3], size_of::<[u32; 3]>() as u32);
    let (into, length_address) = ((&raw mut identity).addr(), (&raw mut length).addr());
    // SAFETY: the buffer has the stated length, and both it and the length are writable.
    let result =
        unsafe { syscall6(GETSOCKOPT, socket as usize, SOL_SOCKET as usize, SO_PEERCRED, into, length_address, 0) };
    (result == 0).then_some(identity[0])
}

fn receive(socket: u32) -> Option<u32> {
    const MSG_CMSG_CLOEXEC: usize = 0x4000_0000;
    let mut byte = 0u8;
    let iov = IoVec { base: (&raw mut byte).addr(), length: 1 };
    let mut passed = FdControlMessage { length: 0, level: 0, kind: 0, descriptor: -1 };
    let mut message = Message::new(&raw const iov, &raw mut passed);
    let into = (&raw mut message).addr();
    // SAFETY: the message points to locals with space for one byte and one descriptor.
    let got = retry_on_eintr(|| unsafe { syscall6(RECVMSG, socket as usize, into, MSG_CMSG_CLOEXEC, 0, 0, 0) });
    let has_one = got == 1 && passed.level == SOL_SOCKET && passed.kind == SCM_RIGHTS;
    has_one.then(|| u32::try_from(passed.descriptor).ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::request_fd;
    use std::io::Read;
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixListener};

    #[test]
    fn a_request_needs_the_expected_listener() {
        let (own, name) = (std::process::id(), format!("relive-test-{}", std::process::id()));
        assert_eq!(request_fd(name.as_bytes(), own, b"?"), None);
        let address = SocketAddr::from_abstract_name(&name).unwrap();
        let listener = UnixListener::bind_addr(&address).unwrap();
        assert_eq!(request_fd(name.as_bytes(), own + 1, b"?"), None);
        let mut heard = Vec::new();
        listener.accept().unwrap().0.read_to_end(&mut heard).unwrap();
        assert!(heard.is_empty(), "{heard:?}");
        let answering = std::thread::spawn(move || {
            let mut heard = [0; 3];
            listener.accept().unwrap().0.read_exact(&mut heard).unwrap();
            heard
        });
        assert_eq!(request_fd(name.as_bytes(), own, b"abc"), None, "it is closed without an answer");
        assert_eq!(&answering.join().unwrap(), b"abc");
    }
}
