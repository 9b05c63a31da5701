//! The launcher's handling of signals while a program runs. The launcher survives termination signals so that it can
//! finish the trace, and the program gets each signal exactly once.
//!
//! The signals are blocked and read from a signalfd. No handler is installed, so a disposition that the program should
//! inherit (`nohup`) is preserved.

use crate::file_limit::ProgramLimit;
use crate::procfs;
use crate::syscalls::{Received, read_signal, signalfd};
use relive_sys::linux::signal::{bit, mask};
use relive_sys::linux::spawn_signals::SpawnSignalGuard;
use relive_sys::linux::syscall::set_signal_mask;
use rustix::process::Signal;
use std::cell::Cell;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicI32, Ordering::Relaxed};

/// The signals that terminate a program by default and that users commonly send.
const BLOCKED: [Signal; 6] = [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];
/// The signals that a recorder leaves alone: those of job control, and those about its own children and files.
const OWN: [Signal; 9] = [
    Signal::KILL,
    Signal::STOP,
    Signal::TSTP,
    Signal::TTIN,
    Signal::TTOU,
    Signal::CONT,
    Signal::CHILD,
    Signal::PIPE,
    Signal::XFSZ,
];
/// The blocked signals whose only purpose is to terminate.
const TERMINATING: [Signal; 4] = [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT];
/// `SI_KERNEL`, the `si_code` of a signal from the terminal. The whole foreground process group gets it, including the
/// program.
const FROM_KERNEL: i32 = 0x80;

static REQUEST_TO_END: AtomicI32 = AtomicI32::new(0);

/// The last termination signal that any guard has read. A command with several stages then starts no further one.
pub fn request_to_end() -> Option<i32> {
    Some(REQUEST_TO_END.load(Relaxed)).filter(|&number| number != 0)
}

/// Whether there is a [`request_to_end`].
pub fn is_asked_to_end() -> bool {
    request_to_end().is_some()
}

thread_local! {
    /// The thread's mask before its outermost guard. A search runs replays, which have guards of their own.
    static ORIGINAL: Cell<Option<u64>> = const { Cell::new(None) };
}

/// A guard that blocks these signals in this thread and the threads that it starts, and reads them from a signalfd.
#[derive(Debug)]
pub struct BlockedSignals {
    source: OwnedFd,
    numbers: Vec<i32>,
    before: u64,
    /// [`ORIGINAL`] before this guard.
    outer: Option<u64>,
    last: Cell<Option<i32>>,
    termination_signal: Cell<Option<i32>>,
    /// The signals that the launcher inherited as ignored, with bit 0 for signal 1.
    ignored: u64,
}

impl BlockedSignals {
    /// Blocks the signals. Call this before the process starts other threads.
    ///
    /// # Errors
    /// Any error from `signalfd`.
    pub fn new() -> io::Result<Self> {
        Self::of(BLOCKED.map(Signal::as_raw).into())
    }

    /// Like [`Self::new`], with every signal that a service manager may send a server, or a program its process group.
    ///
    /// # Errors
    /// Any error from `signalfd`.
    pub fn for_recording() -> io::Result<Self> {
        // libc reserves the two numbers in between.
        Self::of((1..32).chain(34..=64).filter(|number| !OWN.map(Signal::as_raw).contains(number)).collect())
    }

    fn of(numbers: Vec<i32>) -> io::Result<Self> {
        // With `SIGXFSZ` blocked, growing a file past the limit is an error and does not kill the launcher. The signal
        // is read like the others, or it would be delivered when the mask is restored.
        let wanted = numbers.iter().fold(bit_of(Signal::XFSZ.as_raw()), |all, &number| all | bit_of(number));
        let source = signalfd(wanted)?;
        let before = set_signal_mask(mask() | wanted);
        let outer = ORIGINAL.get();
        ORIGINAL.set(outer.or(Some(before)));
        Ok(Self {
            source,
            numbers,
            before,
            outer,
            last: Cell::new(None),
            termination_signal: Cell::new(None),
            ignored: procfs::ignored_signals(),
        })
    }

    /// Runs `start` with the original signal mask and file size limit, so that a program started there inherits them.
    ///
    /// A signal that arrives meanwhile is raised again once it is blocked, because the program may already be running
    /// before `start` returns.
    pub fn with_original_state<T>(&self, start: impl FnOnce() -> T) -> T {
        // This also excludes other threads, whose guard could restore the default actions while the signals are unblocked.
        let limit = ProgramLimit::enter();
        let caught = SpawnSignalGuard::begin(&self.numbers);
        let blocked = set_signal_mask(self.outer.unwrap_or(self.before));
        let result = start();
        set_signal_mask(blocked);
        drop(caught);
        drop(limit);
        result
    }

    /// Returns a descriptor that is readable when a signal is pending.
    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.source.as_fd()
    }

    /// Reads the pending signals, and returns those that the program has not received directly from the terminal, and
    /// has not sent by itself.
    pub fn to_forward(&self) -> Vec<i32> {
        let mut numbers = Vec::new();
        while let Some(Received { number, code, sender }) = read_signal(&self.source) {
            if number == Signal::XFSZ.as_raw() {
                continue;
            }
            self.last.set(Some(number));
            if TERMINATING.map(Signal::as_raw).contains(&number) && self.ignored & bit_of(number) == 0 {
                self.termination_signal.set(Some(number));
                REQUEST_TO_END.store(number, Relaxed);
            }
            if code != FROM_KERNEL && !is_descendant(sender) {
                numbers.push(number);
            }
        }
        numbers
    }

    /// Returns the last termination signal that was read and that is not ignored. A replay acts on it directly, because
    /// the replayed program may have a handler for it.
    pub fn termination_signal(&self) -> Option<i32> {
        self.termination_signal.get()
    }

    /// Reads the pending signals, and then returns [`Self::termination_signal`].
    pub fn poll_termination(&self) -> Option<i32> {
        self.last().and(self.termination_signal())
    }

    /// Makes [`Self::termination_signal`] return only signals that are read from now on.
    pub fn forget_termination_signal(&self) {
        self.termination_signal.set(None);
    }

    /// Reads the pending signals and returns the most recent signal from any sender.
    pub fn last(&self) -> Option<i32> {
        self.to_forward();
        self.last.get()
    }
}

impl Drop for BlockedSignals {
    fn drop(&mut self) {
        // Drain pending signals, which would otherwise kill the launcher when they are unblocked.
        let _ = self.to_forward();
        set_signal_mask(self.before);
        ORIGINAL.set(self.outer);
    }
}

/// The name of a signal, e.g. `SIGSEGV`.
pub fn name(number: i32) -> String {
    /// From signal 1 on.
    const NAMES: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP \
                         TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";
    match (1..).zip(NAMES.split(' ')).find(|&(known, _)| known == number) {
        Some((_, name)) => format!("SIG{name}"),
        None => format!("signal {number}"),
    }
}

fn is_descendant(pid: u32) -> bool {
    std::iter::successors(procfs::parent(pid), |&pid| procfs::parent(pid)).any(|pid| pid == std::process::id())
}

fn bit_of(number: i32) -> u64 {
    bit(number.cast_unsigned())
}

#[cfg(test)]
mod tests {
    use super::{BlockedSignals, name};
    use crate::syscalls::raise;
    use rustix::process::Signal;
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;

    #[test]
    fn a_signal_that_a_process_sent_is_forwarded_and_does_not_end_us() {
        let blocked = BlockedSignals::new().unwrap();
        assert!(blocked.to_forward().is_empty());
        raise(Signal::USR1);
        assert_eq!((blocked.to_forward(), blocked.termination_signal()), (vec![10], None));
        raise(Signal::TERM);
        assert_eq!((blocked.to_forward(), blocked.termination_signal()), (vec![15], Some(15)));
        raise(Signal::HUP);
        drop(blocked);
    }

    #[test]
    fn a_signal_that_arrives_while_a_program_starts_is_not_lost() {
        let blocked = BlockedSignals::new().unwrap();
        let twice = blocked.with_original_state(|| {
            raise(Signal::TERM);
            raise(Signal::USR1);
            Command::new("sh").args(["-c", "kill -TERM $$"]).status().unwrap().signal()
        });
        assert_eq!((twice, blocked.to_forward()), (Some(15), vec![10, 15]));
    }

    #[test]
    fn sigxfsz_does_not_kill_the_launcher() {
        let blocked = BlockedSignals::new().unwrap();
        raise(Signal::XFSZ);
        assert!(blocked.to_forward().is_empty() && blocked.last().is_none());
        raise(Signal::XFSZ);
        drop(blocked);
    }

    #[test]
    fn signals_have_names() {
        assert_eq!((name(11).as_str(), name(34).as_str()), ("SIGSEGV", "signal 34"));
        assert_eq!([0, 1, Signal::SYS.as_raw()].map(name), ["signal 0", "SIGHUP", "SIGSYS"]);
    }
}
