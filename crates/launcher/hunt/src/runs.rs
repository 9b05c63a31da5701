//! Runs the real program: recorded, in a `relive record --chaos` process that makes one run at a time, or natively.

pub(crate) mod capacity;
pub(crate) mod company;
pub(crate) mod files;
pub(crate) mod footprint;
pub(crate) mod job;
pub(crate) mod launchers;
pub(crate) mod native;
mod recorder;
pub(crate) mod script;
mod shared_file;
pub(crate) mod test_programs;

use crate::experiments::Stop;
use job::Job;
use relive_processes::launch::signals::BlockedSignals;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::os::fd::BorrowedFd;

/// How often the time limits are checked.
const TICK: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

/// Waits until one of `sources` may be readable. Fails if the user has ended the hunt.
pub(crate) fn wait<'a>(sources: impl Iterator<Item = BorrowedFd<'a>>, blocked: &'a BlockedSignals) -> Result<(), Stop> {
    let sources = sources.chain([blocked.descriptor()]);
    // After any error the processes are simply looked at again.
    let _ = poll(&mut sources.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)).collect::<Vec<_>>(), Some(&TICK));
    blocked.poll_termination().map_or(Ok(()), |signal| Err(Stop::Interrupted(signal)))
}

/// The same until one of `jobs` may be able to advance.
pub(crate) fn wait_for<'a>(
    jobs: impl Iterator<Item = &'a Job> + Clone,
    blocked: &'a BlockedSignals,
) -> Result<(), Stop> {
    if jobs.clone().any(Job::is_ready) { Ok(()) } else { wait(jobs.filter_map(Job::descriptor), blocked) }
}
