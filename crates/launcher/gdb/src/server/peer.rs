//! Finds the user at the other end of a TCP connection on the loopback interface. A client can run code in the process.

use std::fs;
use std::net::{SocketAddr, TcpStream};

/// Who may connect to a TCP port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Users {
    /// The user who runs the server.
    Owner,
    /// Every user of the machine.
    Any,
}

/// An address as the kernel's table of IPv4 sockets has it.
fn listed(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else { return None };
    Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port()))
}

/// The owner of the socket from `local` to `remote` in `/proc/net/tcp` or `tcp6`.
fn owner_in(table: &str, local: &str, remote: &str) -> Option<u32> {
    const ESTABLISHED: &str = "01";
    const IPV4_MAPPED: &str = "0000000000000000FFFF0000";
    let is = |field: &str, address| field.strip_prefix(IPV4_MAPPED).unwrap_or(field) == address;
    table.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        // A socket that its owner has closed is listed as root's.
        [_, from, to, ESTABLISHED, _, _, _, user, ..] if is(from, local) && is(to, remote) => user.parse().ok(),
        _ => None,
    })
}

fn owner(stream: &TcpStream) -> Option<u32> {
    let client = listed(stream.peer_addr().ok()?)?;
    let server = listed(stream.local_addr().ok()?)?;
    ["/proc/net/tcp", "/proc/net/tcp6"]
        .into_iter()
        .find_map(|path| owner_in(&fs::read_to_string(path).ok()?, &client, &server))
}

impl Users {
    pub(super) fn admit(self, stream: &TcpStream) -> bool {
        self == Self::Any || owner(stream) == Some(rustix::process::geteuid().as_raw())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_open_socket_of_the_client_counts() {
        let owner = |table| super::owner_in(table, "A:2", "A:1");
        assert_eq!(owner("0: A:1 A:2 01 0 0 0 7 0\n1: A:2 A:1 01 0 0 0 8 0"), Some(8));
        assert_eq!(owner("0: A:1 A:2 08 0 0 0 7 0\n1: A:2 A:1 05 0 0 0 0 0"), None);
    }
}
