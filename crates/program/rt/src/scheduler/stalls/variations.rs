//! `hunt --vary`: shorter reads on TCP sockets, and other orders of a folder's entries.

use super::Arrival;
use super::calls::{code_of, has_visits, visit};
use crate::state::thread::Thread;
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use relive_sys::linux::syscall::number::{
    GETDENTS64, GETSOCKOPT, IOCTL, POLL, READ, RECVFROM, RECVMMSG, RECVMSG, SETSOCKOPT,
};
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::stalls::{Action, Kind};

const SOL_SOCKET: usize = 1;
const SO_TYPE: usize = 3;
const SO_RCVLOWAT: usize = 18;
const SO_PROTOCOL: usize = 38;
const SOCK_STREAM: u32 = 1;
const IPPROTO_TCP: u32 = 6;
const TCP_INQ: u32 = 36;
const MSG_DONTWAIT: u32 = 0x40;
const MSG_PEEK: usize = 2;
const FIONREAD: u32 = 0x541B;

/// The inodes of the TCP sockets of which the program has asked what is there, and then zeros. It may rely on the answer,
/// also through a duplicate of the descriptor.
static PEEKED: [AtomicU64; 256] = [const { AtomicU64::new(0) }; _];

fn inode_of(fd: usize) -> Option<u64> {
    syscall::file_identity(fd as u32).map(|[_, inode]| inode)
}

fn note_peek(fd: usize) {
    if socket_option(fd, SO_PROTOCOL) == Some(IPPROTO_TCP)
        && let Some(inode) = inode_of(fd)
    {
        for entry in &PEEKED {
            if entry.compare_exchange(0, inode, Relaxed, Relaxed).err().is_none_or(|found| found == inode) {
                return;
            }
        }
    }
}

/// Once the table is full, that holds for every socket.
fn may_have_peeked(fd: usize) -> bool {
    let inode = inode_of(fd);
    let mut entries = PEEKED.iter().map(|entry| entry.load(Relaxed));
    entries.find(|&entry| entry == 0 || Some(entry) == inode) != Some(0)
}

fn socket_option(fd: usize, option: usize) -> Option<u32> {
    let mut value = 0u32;
    let mut length = size_of_val(&value) as u32;
    let [value_at, length_at] = [&raw mut value, &raw mut length].map(<*mut u32>::expose_provenance);
    // SAFETY: the kernel writes only these two locals.
    (unsafe { syscall6(GETSOCKOPT, fd, SOL_SOCKET, option, value_at, length_at, 0) } == 0).then_some(value)
}

/// Whether something has arrived that follows the queued bytes: the end of the stream, a reset, or urgent data.
fn has_later_arrival(fd: usize) -> bool {
    const POLLPRI: u32 = 2;
    const POLLRDHUP: u32 = 0x2000;
    // A `struct pollfd`. The kernel reports `POLLHUP` and `POLLERR` unasked.
    let mut entry = [fd as u32, POLLPRI | POLLRDHUP];
    // SAFETY: the kernel writes only that local.
    unsafe { syscall6(POLL, entry.as_mut_ptr().expose_provenance(), 1, 0, 0, 0, 0) != 0 }
}

/// Whether the read may be cut short. Linux returns all that is queued, so a short read stands for a late packet, and the
/// program must have no sign that the rest has arrived. A Unix socket has no packets: a small write arrives whole.
fn may_be_short(fd: usize, flags: u32) -> bool {
    flags & !MSG_DONTWAIT == 0
        && socket_option(fd, SO_PROTOCOL) == Some(IPPROTO_TCP)
        && socket_option(fd, SO_TYPE) == Some(SOCK_STREAM)
        && socket_option(fd, SO_RCVLOWAT) == Some(1)
        && !may_have_peeked(fd)
        && !has_later_arrival(fd)
}

/// Whether the call tells the program how much is queued, or makes later calls do so.
fn peeks(number: usize, arguments: &[usize; 6]) -> bool {
    match number {
        IOCTL => arguments[1] as u32 == FIONREAD,
        RECVMSG => arguments[2] & MSG_PEEK != 0,
        RECVFROM | RECVMMSG => arguments[3] & MSG_PEEK != 0,
        SETSOCKOPT => {
            let option = [arguments[1] as u32, arguments[2] as u32];
            option == [SOL_SOCKET as u32, SO_RCVLOWAT as u32] || option == [IPPROTO_TCP, TCP_INQ]
        }
        _ => false,
    }
}

/// Makes TCP announce the unread bytes as if they had just arrived. The option keeps its value.
fn announce_rest(fd: usize) {
    let one = 1u32;
    // SAFETY: the kernel only reads that local.
    unsafe {
        syscall6(SETSOCKOPT, fd, SOL_SOCKET, SO_RCVLOWAT, (&raw const one).expose_provenance(), size_of_val(&one), 0)
    };
}

/// The length of the `struct linux_dirent64` with which `entries` begins.
fn first_length(entries: &[u8]) -> Option<usize> {
    const D_RECLEN: usize = 16;
    let length = usize::from(u16::from_ne_bytes(*entries.get(D_RECLEN..)?.first_chunk()?));
    (1..=entries.len()).contains(&length).then_some(length)
}

fn reorder(entries: &mut [u8], moved: u64) {
    for _ in 0..moved {
        entries.rotate_left(first_length(entries).unwrap_or(0));
    }
    if moved == 0 {
        let mut start = 0;
        while let Some(length) = first_length(&entries[start..]) {
            entries[start..start + length].reverse();
            start += length;
        }
        entries[..start].reverse();
    }
}

/// Has `call` make a system call, with the variation that is planned for it.
///
/// # Safety
/// `call` must make that system call, with the arguments that it gets.
pub(crate) unsafe fn apply(
    thread: &Thread,
    number: usize,
    arguments: &[usize; 6],
    call: impl FnOnce(&[usize; 6]) -> isize,
) -> isize {
    let [fd, buffer, wanted, flags, ..] = *arguments;
    let kind = match number {
        _ if !has_visits(thread) => None,
        _ if peeks(number, arguments) => {
            note_peek(fd);
            None
        }
        GETDENTS64 => Some(Kind::FolderRead),
        READ => may_be_short(fd, 0).then_some(Kind::StreamRead),
        RECVFROM => may_be_short(fd, flags as u32).then_some(Kind::StreamRead),
        _ => None,
    };
    let arrival = kind.and_then(|kind| Arrival::new(thread, code_of(number), visit(thread, kind, number)));
    let Some(mut arrival) = arrival else { return call(arguments) };
    let mut changed = *arguments;
    if let Some((_, Action::ShortRead(most))) = arrival.planned {
        changed[2] = wanted.min(most as usize);
    }
    let result = call(&changed);
    let bytes = result.max(0).cast_unsigned();
    match arrival.planned {
        Some((index, Action::ShortRead(_))) if bytes == changed[2] && bytes < wanted => {
            announce_rest(fd);
            arrival.visit.change = Some(index);
        }
        Some((index, Action::Reorder(moved))) if bytes > 0 => {
            // SAFETY: the kernel has just written these bytes.
            reorder(unsafe { core::slice::from_raw_parts_mut(buffer as *mut u8, bytes) }, moved);
            arrival.visit.change = Some(index);
        }
        _ => {}
    }
    arrival.visit.bytes = bytes as u64;
    arrival.end();
    result
}

#[cfg(test)]
mod tests {
    #[test]
    fn entries_of_different_lengths_stay_whole() {
        let folder = |lengths: [u8; 3]| {
            let mut bytes = lengths.into_iter().flat_map(|it| (0..it).map(move |at| if at == 17 { 0 } else { it }));
            core::array::from_fn::<u8, 96, _>(|_| bytes.next().unwrap())
        };
        for (moved, lengths) in [(0, [40, 32, 24]), (1, [32, 40, 24]), (5, [40, 24, 32])] {
            let mut entries = folder([24, 32, 40]);
            super::reorder(&mut entries, moved);
            assert_eq!(entries, folder(lengths));
        }
    }
}
