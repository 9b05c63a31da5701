//! Finds the clock of a timer, which the call that sets a deadline does not name.

use super::View;
use crate::state::checked_memory;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;
use relive_sys::linux::decimal;
use relive_sys::linux::syscall;
use relive_sys::linux::syscall::number::{TIMER_CREATE, TIMER_DELETE};
use relive_trace::script::source;

/// Each timer of `timer_create`: one more than its id in the upper half, and its clock in the lower. 0 is a free entry.
/// A fork child has stale entries, until its own timers get those ids.
static TIMERS: [AtomicU64; 256] = [const { AtomicU64::new(0) }; _];

/// The clock of a deadline.
#[derive(Clone, Copy)]
pub(super) enum Clock {
    /// The one with this `clockid_t`.
    Id(usize),
    /// That of a timer of `timer_create`.
    OfTimer(u32),
    /// That of a descriptor of `timerfd_create`.
    OfDescriptor(u32),
}

impl Clock {
    /// Its `clockid_t`. If the table is full or `/proc` is missing, the usual clock nearest to `deadline` stands for it.
    pub(super) fn id(self, deadline: u64) -> usize {
        let known = match self {
            Self::Id(id) => Some(id),
            // Only the aim of a stall depends on the answer then, which is not worth three system calls.
            _ if !super::is_on() => None,
            Self::OfTimer(timer) => entry_of(timer).map(|entry| entry.load(Relaxed) as u32 as usize),
            Self::OfDescriptor(fd) => of_descriptor(fd),
        };
        let distance = |&clock: &usize| View::of(clock).origin.abs_diff(deadline);
        known.unwrap_or_else(|| core::cmp::min_by_key(source::REALTIME, source::MONOTONIC, distance))
    }
}

fn entry_of(timer: u32) -> Option<&'static AtomicU64> {
    TIMERS.iter().find(|entry| entry.load(Relaxed) >> 32 == u64::from(timer) + 1)
}

/// Keeps the table of timers up to date.
pub(super) fn after_call(number: usize, &[first, _, third, ..]: &[usize; 6], result: isize) {
    let forget = |timer| entry_of(timer).inspect(|entry| entry.store(0, Relaxed));
    let mut id = [0; 4];
    match (number, result) {
        (TIMER_CREATE, 0) if checked_memory::read(third, &mut id) => {
            let timer = u32::from_ne_bytes(id);
            forget(timer);
            let new = (u64::from(timer) + 1) << 32 | u64::from(first as u32);
            TIMERS.iter().any(|entry| entry.compare_exchange(0, new, Relaxed, Relaxed).is_ok());
        }
        (TIMER_DELETE, 0) => _ = forget(first as u32),
        _ => {}
    }
}

/// The kernel is asked, because a descriptor may be a duplicate, or come from another process.
fn of_descriptor(fd: u32) -> Option<usize> {
    const FOLDER: &[u8] = b"/proc/thread-self/fdinfo/";
    const DIGITS: usize = 10;
    let mut path = [0; FOLDER.len() + DIGITS + 1];
    let mut room = [0; _];
    let name = FOLDER.iter().chain(decimal::digits(fd.into(), &mut room));
    path.iter_mut().zip(name).for_each(|(place, &byte)| *place = byte);
    let file = u32::try_from(syscall::open(&path, syscall::O_RDONLY)).ok()?;
    let mut text = [0; 256];
    let length = syscall::read(file, &mut text);
    syscall::close(file);
    let mut lines = text[..usize::try_from(length).ok()?].split(|&byte| byte == b'\n');
    let id = lines.find_map(|line| line.strip_prefix(b"clockid: "))?;
    core::str::from_utf8(id).ok()?.parse().ok()
}
