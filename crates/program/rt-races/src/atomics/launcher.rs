//! Sends the launcher the queries of `relive_trace::races::queries`.

use alloc::vec::Vec;
use core::sync::atomic::{AtomicU64, Ordering};
use relive_rt::state::{control, thread};
use relive_sys::linux::confinement::{self, Request};
use relive_sys::linux::constants::neg_errno::EINTR;
use relive_sys::linux::{fd_passing, syscall};
use relive_trace::races::queries::{END, HEADER_WORDS, NO_LINES, SOCKET};

static UNANSWERED: AtomicU64 = AtomicU64::new(0);

/// The number of queries that have failed.
pub(crate) fn unanswered() -> u64 {
    UNANSWERED.load(Ordering::Relaxed)
}

/// Returns the words of the answer; `None` if the file at the zero-terminated `path` has no line information, or if the
/// query fails.
pub(super) fn ask(header: [u64; HEADER_WORDS], path: &[u8]) -> Option<Vec<u64>> {
    let mut query: Vec<u8> = header.into_iter().flat_map(u64::to_le_bytes).collect();
    query.extend(path);
    let answer = send(&query).map_or_default(receive);
    let mut words: Vec<u64> = answer.as_chunks::<8>().0.iter().map(|word| u64::from_le_bytes(*word)).collect();
    match words.pop() {
        Some(END) => return Some(words),
        Some(NO_LINES) => {}
        _ => _ = UNANSWERED.fetch_add(1, Ordering::Relaxed),
    }
    None
}

fn send(query: &[u8]) -> Option<u32> {
    if confinement::is_confined() {
        // If this fails, the answer is empty.
        return confinement::request(Request::Queries).inspect(|&socket| _ = fd_passing::send(socket, query));
    }
    // The folder's path may be too long for a socket address.
    let folder = u32::try_from(syscall::open(&[control::races_folder(), &[0]].concat(), syscall::O_RDONLY)).ok()?;
    let socket = fd_passing::send_request(alloc::format!("/proc/thread-self/fd/{folder}/{SOCKET}").as_bytes(), query);
    syscall::close(folder);
    socket
}

fn receive(socket: u32) -> Vec<u8> {
    /// How often the waiting thread shows progress to the watchdog. The wait has no limit.
    const POLL_INTERVAL_MS: u32 = 20;
    let mut answer = Vec::new();
    let mut buffer = [0; 512];
    loop {
        // Reading debug information can take seconds, which the watchdog must not take for a stuck replay.
        while !syscall::becomes_readable(socket, POLL_INTERVAL_MS) {
            thread::current_if_known().inspect(|thread| _ = thread.replay.slot().calls.fetch_add(1, Ordering::Relaxed));
        }
        match syscall::read(socket, &mut buffer) {
            EINTR => {}
            count @ 1.. => answer.extend(&buffer[..count as usize]),
            _ => break,
        }
    }
    syscall::close(socket);
    answer
}
