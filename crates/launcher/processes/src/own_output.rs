//! The state of this process's standard output and error.

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io;

/// Whether a write to one of them would block, as it does while a pager shows the first page.
pub fn is_full() -> bool {
    let output = io::stdout();
    let error = io::stderr();
    let mut both = [PollFd::new(&output, PollFlags::OUT), PollFd::new(&error, PollFlags::OUT)];
    poll(&mut both, Some(&Timespec::default())).is_ok_and(|ready| ready < both.len())
}
