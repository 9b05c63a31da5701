//! Logs the addresses that a run binds. A run that talks to any other one needs to be alone, since a server has a state.

use super::files::{self, Change, Place};
use super::has_soon;
use crate::state::checked_memory;
use crate::state::footprint::need_to_be_alone;
use core::sync::atomic::Ordering::Relaxed;
use relive_sys::linux::decimal;
use relive_sys::linux::syscall::{number as call, syscall6};
use relive_trace::fnv;
use relive_trace::footprint::{FootprintLog, Use};

const EINPROGRESS: isize = -115;
const AF_UNIX: u8 = 1;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const SOCK_DGRAM: u32 = 2;
/// The size of the largest address that has a name.
const ADDRESS_BYTES: usize = 110;

/// A `struct sockaddr` of any family, and a zero.
type Address = [u8; ADDRESS_BYTES + 1];

/// A socket, and an address in the program's memory.
#[derive(Clone, Copy)]
pub(super) struct Given {
    pub(super) fd: usize,
    pub(super) address: usize,
    pub(super) length: usize,
}

#[derive(Clone, Copy)]
pub(super) enum Call {
    Bind(Given),
    Listen(usize),
    Connect(Given),
    Send(Given),
}

#[derive(Clone, Copy)]
pub(super) enum After {
    Bound(Given),
    /// The kernel may have chosen an address for this socket.
    Named(usize),
    /// Only the result shows whether there is a server. Nothing has been sent to it by then.
    Connected(Given),
}

impl Given {
    /// The address in the `struct msghdr` at `header`, if it has one.
    pub(super) fn of_message(fd: usize, header: usize) -> Option<Self> {
        let mut words = [[0; 8]; 2];
        let is_read = checked_memory::read(header, words.as_flattened_mut());
        let [address, length] = words.map(usize::from_le_bytes);
        (is_read && address != 0).then_some(Self { fd, address, length })
    }

    fn read(self) -> Option<Address> {
        let mut bytes: Address = [0; _];
        checked_memory::read(self.address, &mut bytes[..(self.length as u32 as usize).min(ADDRESS_BYTES)])
            .then_some(bytes)
    }
}

fn place_of(address: &Address) -> Option<Place> {
    matches!(address, [AF_UNIX, 0, 1..=u8::MAX, ..]).then(|| Place::of_path(&address[2..]))
}

/// Calls `visit` with the key and the name of an address that is no path, unless the run has its own network.
///
/// A port counts for all hosts, because a server that binds to any address is reached under many.
fn with_name(log: &FootprintLog, address: &Address, visit: impl FnOnce(u64, [&[u8]; 2])) {
    let mut digits = [0; _];
    let name: [&[u8]; 2] = match &address[..] {
        &[AF_INET | AF_INET6, 0, high, low, ..] if high | low != 0 => {
            [b"port ", decimal::digits(u16::from_be_bytes([high, low]).into(), &mut digits)]
        }
        [AF_UNIX, 0, 0, name @ ..] if name[0] != 0 => {
            [b"the socket @", name.split(|&byte| byte == 0).next().unwrap_or_default()]
        }
        _ => return,
    };
    if log.is_isolated.load(Relaxed) == 0 {
        visit(fnv::extend(fnv::hash(name[0]), name[1]), name);
    }
}

fn reach(log: &FootprintLog, address: &Address) {
    with_name(log, address, |key, [kind, name]| {
        if !has_soon(log, Use::Gets, key) {
            need_to_be_alone(&[b"the server at ", kind, name]);
        }
    });
}

pub(super) fn prepare(log: &FootprintLog, call: Call) -> Option<After> {
    let given = match call {
        Call::Listen(fd) => return Some(After::Named(fd)),
        Call::Bind(given) | Call::Connect(given) | Call::Send(given) => given,
    };
    let address = given.read()?;
    match (call, place_of(&address)) {
        (Call::Bind(_), place) => {
            place.inspect(|&place| files::try_entry(log, place));
            Some(After::Bound(given))
        }
        (_, Some(place)) => {
            files::change(log, place, Change::Server);
            None
        }
        (Call::Send(_), None) => {
            reach(log, &address);
            Some(After::Named(given.fd))
        }
        // To connect a datagram socket sends nothing. Resolvers do it to sort their addresses.
        _ if type_of(given.fd) == SOCK_DGRAM => Some(After::Named(given.fd)),
        _ => Some(After::Connected(given)),
    }
}

pub(super) fn finish(log: &FootprintLog, after: After, result: isize) {
    match after {
        After::Bound(given) => {
            let Some(address) = given.read() else { return };
            with_name(log, &address, |key, name| {
                // The kernel may give a port to several runs in turn, each of which binds it again by its number.
                if result < 0 || !log.has(Use::Gets, key) {
                    log.add(if result < 0 { Use::Tries } else { Use::Makes }, key, &name);
                }
            });
            if let (Some(place), 0) = (place_of(&address), result) {
                files::add_entry(log, place);
            }
            add_own_address(log, given.fd);
        }
        After::Named(fd) => add_own_address(log, fd),
        After::Connected(given) if result == 0 || result == EINPROGRESS => {
            given.read().inspect(|address| reach(log, address));
        }
        After::Connected(_) => {}
    }
}

fn add_own_address(log: &FootprintLog, fd: usize) {
    let (mut address, mut length): (Address, _) = ([0; _], ADDRESS_BYTES as u32);
    let [address_at, length_at] = [address.as_mut_ptr().expose_provenance(), (&raw mut length).expose_provenance()];
    // SAFETY: both pointers are writable, the first for that length.
    if unsafe { syscall6(call::GETSOCKNAME, fd, address_at, length_at, 0, 0, 0) } == 0 {
        with_name(log, &address, |key, name| log.add(Use::Gets, key, &name));
    }
}

fn type_of(fd: usize) -> u32 {
    const SOL_SOCKET: usize = 1;
    const SO_TYPE: usize = 3;
    let (mut kind, mut length) = (0u32, size_of::<u32>() as u32);
    let [kind_at, length_at] = [(&raw mut kind).expose_provenance(), (&raw mut length).expose_provenance()];
    // SAFETY: both pointers are writable, the first for that length.
    unsafe { syscall6(call::GETSOCKOPT, fd, SOL_SOCKET, SO_TYPE, kind_at, length_at, 0) };
    kind
}
