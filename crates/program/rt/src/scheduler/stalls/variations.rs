//! `hunt --vary`: shorter reads on stream sockets, and other orders of a folder's entries.

use super::Arrival;
use super::calls::{code_of, has_visits, visit};
use crate::state::thread::Thread;
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use relive_sys::linux::syscall::number::{GETDENTS64, GETSOCKOPT, IOCTL, READ, RECVFROM, RECVMSG, SETSOCKOPT};
use relive_sys::linux::syscall::{self, syscall6};
use relive_trace::stalls::{Action, Kind};

const SOL_SOCKET: usize = 1;
const SO_TYPE: usize = 3;
const SO_RCVLOWAT: usize = 18;
const SO_PROTOCOL: usize = 38;
const SOCK_STREAM: u32 = 1;
const IPPROTO_TCP: u32 = 6;
const MSG_DONTWAIT: u32 = 0x40;
const MSG_PEEK: usize = 2;
const FIONREAD: u32 = 0x541B;

/// A bit for each descriptor, modulo 64, of which the program has asked what is there. It may rely on the answer.
static PEEKED: AtomicU64 = AtomicU64::new(0);

fn socket_option(fd: usize, option: usize) -> Option<u32> {
    let mut value = 0u32;
    let mut length = size_of_val(&value) as u32;
    let [value_at, length_at] = [&raw mut value, &raw mut length].map(<*mut u32>::expose_provenance);
    // SAFETY: the kernel writes only these two locals.
    (unsafe { syscall6(GETSOCKOPT, fd, SOL_SOCKET, option, value_at, length_at, 0) } == 0).then_some(value)
}

/// Whether the read may be cut short. A user of edge-triggered epoll then waits for a new edge, which only TCP can give.
fn may_be_short(fd: usize, flags: u32) -> bool {
    flags & !MSG_DONTWAIT == 0
        && PEEKED.load(Relaxed) >> (fd % 64) & 1 == 0
        && socket_option(fd, SO_TYPE) == Some(SOCK_STREAM)
        && socket_option(fd, SO_RCVLOWAT) == Some(1)
        && (socket_option(fd, SO_PROTOCOL) == Some(IPPROTO_TCP) || flags == 0 && syscall::is_blocking(fd as u32))
}

fn peeks(number: usize, arguments: &[usize; 6]) -> bool {
    match number {
        IOCTL => arguments[1] as u32 == FIONREAD,
        RECVMSG => arguments[2] & MSG_PEEK != 0,
        _ => number == RECVFROM && arguments[3] & MSG_PEEK != 0,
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
            PEEKED.fetch_or(1 << (fd % 64), Relaxed);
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
