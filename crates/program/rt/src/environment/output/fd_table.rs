//! Tracks which of the program's descriptors refer to the session's standard output and error, through `dup` and
//! `close`. In replay none of the program's descriptors is real, so the kernel cannot be asked.

use crate::environment::process::vfork;
use crate::state::vfork_child;
use core::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use relive_sys::linux::constants::F_DUPFD_CLOEXEC;
use relive_sys::linux::syscall;
use relive_sys::linux::syscall::number::{CLOSE, CLOSE_RANGE, DUP, DUP2, DUP3, FCNTL, PIDFD_OPEN, SIGNALFD, SIGNALFD4};
use relive_syscall_table::Call;

/// Only descriptors below this number are tracked. Output written to a higher one is not echoed.
pub(crate) const TRACKED_MAX: usize = 4096;

/// For each descriptor, the launcher's descriptor (1 or 2) that echoes writes to it, or 0.
static ECHO_TARGETS: [AtomicU8; TRACKED_MAX] = [const { AtomicU8::new(0) }; TRACKED_MAX];

/// `FD_SETSIZE`: the number of bits in libc's `fd_set`.
const FD_SETSIZE: i32 = 1024;

const F_DUPFD: usize = 0;
const CLOSE_RANGE_CLOEXEC: usize = 4;

/// In replay: whether the process has ever created a signalfd or a pidfd.
static HAS_SIGNAL_FDS: AtomicBool = AtomicBool::new(false);

/// Whether signals or process exits may arrive through this process's descriptors at this point of the replay.
pub(crate) fn may_carry_signals() -> bool {
    HAS_SIGNAL_FDS.load(Ordering::Relaxed)
}

/// The launcher's descriptor that echoes writes to `descriptor`, if any.
pub(crate) fn echo_target(descriptor: usize) -> Option<u32> {
    let index = descriptor as u32 as usize;
    let shown = match vfork::child().and_then(|child| child.outputs.get(index)) {
        Some(shown) => shown.get(),
        None => ECHO_TARGETS.get(index)?.load(Ordering::Relaxed),
    };
    (shown != 0).then_some(u32::from(shown))
}

/// The entries of the lowest descriptors, as a vfork child inherits them.
pub(crate) fn low_outputs<const N: usize>() -> [u8; N] {
    core::array::from_fn(|descriptor| ECHO_TARGETS[descriptor].load(Ordering::Relaxed))
}

/// Sets the launcher's descriptor that echoes writes to `descriptor`; 0 for none.
pub(crate) fn set(descriptor: usize, shown: u8) {
    let index = descriptor as u32 as usize;
    if let Some(child) = vfork::child() {
        if let Some(entry) = child.outputs.get(index) {
            entry.set(shown);
        }
    } else if let Some(entry) = ECHO_TARGETS.get(index) {
        entry.store(shown, Ordering::Relaxed);
    }
}

fn duplicate(from: usize, to: usize) {
    set(to, echo_target(from).unwrap_or(0) as u8);
}

/// Whether this is a `select` for more than `FD_SETSIZE` descriptors, as made by programs that pass their descriptor
/// limit. The kernel then uses only as much of the sets as its descriptor table covers.
pub(crate) fn depends_on_table(row: &Call, arguments: &[usize; 6]) -> bool {
    row.takes_sets() && arguments[0] as i32 > FD_SETSIZE
}

/// The size of this process's descriptor table (`FDSize`), beyond which `select` ignores its sets; `usize::MAX` if
/// unknown.
#[inline(never)] // Keeps its buffer out of the stack frame of every system call.
pub(crate) fn table_size() -> usize {
    let mut text = [0; 1024];
    let fd = syscall::open(b"/proc/self/status\0", syscall::O_RDONLY);
    if fd < 0 {
        return usize::MAX;
    }
    let length = usize::try_from(syscall::read(fd as u32, &mut text)).unwrap_or(0);
    syscall::close(fd as u32);
    stated_size(&text[..length]).unwrap_or(usize::MAX)
}

fn stated_size(status: &[u8]) -> Option<usize> {
    let line = status.split(|&byte| byte == b'\n').find_map(|line| line.strip_prefix(b"FDSize:"))?;
    core::str::from_utf8(line).ok()?.trim().parse().ok()
}

/// Updates the table after a system call of the program, in recording and in replay.
pub(crate) fn follow(number: usize, arguments: &[usize; 6], result: isize) {
    let [first, second, third, ..] = *arguments;
    let shows = |descriptor| echo_target(descriptor).is_some();
    if matches!(number, SIGNALFD | SIGNALFD4 | PIDFD_OPEN) {
        HAS_SIGNAL_FDS.store(true, Ordering::Relaxed);
    }
    let concerns = match number {
        CLOSE => shows(first),
        FCNTL if !matches!(second, F_DUPFD | F_DUPFD_CLOEXEC) => false,
        DUP | DUP2 | DUP3 | FCNTL => result >= 0 && (shows(first) || shows(result as usize)),
        CLOSE_RANGE => true,
        _ => false,
    };
    // A child that still shares this memory has its own descriptors.
    if result < 0 || !concerns || !vfork_child::owns_thread_state() {
        return;
    }
    match (number, second) {
        (CLOSE, _) => set(first, 0),
        (DUP | DUP2 | DUP3, _) | (FCNTL, F_DUPFD | F_DUPFD_CLOEXEC) => duplicate(first, result as usize),
        (CLOSE_RANGE, _) if third & CLOSE_RANGE_CLOEXEC == 0 => {
            for descriptor in (first as u32 as usize..TRACKED_MAX).take_while(|&d| d <= second as u32 as usize) {
                set(descriptor, 0);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::{F_DUPFD, depends_on_table, echo_target, follow, set, stated_size, table_size};
    use relive_sys::linux::syscall::number::{CLOSE, CLOSE_RANGE, DUP2, FCNTL, SELECT};

    #[test]
    fn sets_above_fd_setsize_depend_on_the_descriptor_table() {
        assert!(depends_on_table(relive_syscall_table::row(SELECT), &[1025, 0, 0, 0, 0, 0]));
        assert!(!depends_on_table(relive_syscall_table::row(SELECT), &[1024, 0, 0, 0, 0, 0]));
        // The kernel takes a 32-bit count, and fails if it is negative.
        assert!(!depends_on_table(relive_syscall_table::row(SELECT), &[0xffff_ffff, 0, 0, 0, 0, 0]));
        assert_eq!(stated_size(b"Name:\tx\nFDSize:\t256\nGroups:\t0 \n"), Some(256));
        assert_eq!(stated_size(b"Name:\tx\n"), None);
        assert!((64..1 << 20).contains(&table_size()));
    }

    #[test]
    fn duplicates_are_echoed_like_their_original_until_closed() {
        // Without a session the pid is not cached yet, and `follow` would take the test for a child that shares memory.
        crate::state::control::remember_pid();
        set(1, 1);
        set(2, 2);
        follow(DUP2, &[1, 7, 0, 0, 0, 0], 7);
        follow(FCNTL, &[2, F_DUPFD, 10, 0, 0, 0], 11);
        follow(DUP2, &[5, 1, 0, 0, 0, 0], 1);
        assert_eq!([1, 2, 7, 11].map(echo_target), [None, Some(2), Some(1), Some(2)]);
        follow(CLOSE, &[7, 0, 0, 0, 0, 0], -9);
        assert_eq!(echo_target(7), Some(1));
        follow(CLOSE, &[7, 0, 0, 0, 0, 0], 0);
        follow(CLOSE_RANGE, &[3, u32::MAX as usize, 0, 0, 0, 0], 0);
        assert_eq!([7, 11, 2].map(echo_target), [None, None, Some(2)]);
    }
}
