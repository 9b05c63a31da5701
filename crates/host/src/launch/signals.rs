//! The launcher's handling of signals while a program runs. The launcher survives termination signals so that it can
//! finish the trace, and the program gets each signal exactly once.
//!
//! The signals are blocked and read from a signalfd. No handler is installed, so a disposition that the program should
//! inherit (`nohup`) is preserved.

use crate::file_limit::ProgramLimit;
use crate::procfs;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use relive_sys::linux::spawn_signals::SpawnSignalGuard;
use std::cell::Cell;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};

/// The signals that terminate a program by default and that users commonly send.
const BLOCKED: [Signal; 6] =
    [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP, Signal::SIGQUIT, Signal::SIGUSR1, Signal::SIGUSR2];
/// The blocked signals whose only purpose is to terminate.
const TERMINATING: [Signal; 4] = [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP, Signal::SIGQUIT];
/// `SI_KERNEL`, the `si_code` of a signal from the terminal. The whole foreground process group gets it, including the
/// program.
const FROM_KERNEL: i32 = 0x80;

thread_local! {
    /// The thread's mask before its outermost guard. A search runs replays, which have guards of their own.
    static ORIGINAL: Cell<Option<SigSet>> = const { Cell::new(None) };
}

/// A guard that blocks these signals in this thread and the threads that it starts, and reads them from a signalfd.
#[derive(Debug)]
pub struct BlockedSignals {
    source: SignalFd,
    before: SigSet,
    /// [`ORIGINAL`] before this guard.
    outer: Option<SigSet>,
    last: Cell<Option<i32>>,
    termination_signal: Cell<Option<i32>>,
    /// The signals that the launcher inherited as ignored, with bit 0 for signal 1.
    ignored: u64,
}

impl BlockedSignals {
    /// Blocks the signals. Call this before the process starts other threads.
    ///
    /// # Errors
    /// Any error from `signalfd` or from changing the signal mask.
    pub fn new() -> io::Result<Self> {
        let mut mask: SigSet = BLOCKED.into_iter().collect();
        // With `SIGXFSZ` blocked, growing a file past the limit is an error and does not kill the launcher. The signal
        // is read like the others, or it would be delivered when the mask is restored.
        mask.add(Signal::SIGXFSZ);
        let source = SignalFd::with_flags(&mask, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)?;
        let before = SigSet::thread_get_mask()?;
        mask.thread_block()?;
        let outer = ORIGINAL.get();
        ORIGINAL.set(outer.or(Some(before)));
        Ok(Self {
            source,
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
        let blocked = SigSet::thread_get_mask();
        let numbers = BLOCKED.map(|signal| signal as i32);
        // This also excludes other threads, whose guard could restore the default actions while the signals are unblocked.
        let limit = ProgramLimit::enter();
        let caught = SpawnSignalGuard::begin(&numbers);
        let _ = self.outer.unwrap_or(self.before).thread_set_mask();
        let result = start();
        if let Ok(blocked) = blocked {
            let _ = blocked.thread_set_mask();
        }
        drop(caught);
        drop(limit);
        result
    }

    /// Returns a descriptor that is readable when a signal is pending.
    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.source.as_fd()
    }

    /// Reads the pending signals, and returns those that the program has not received directly from the terminal.
    pub fn to_forward(&self) -> Vec<i32> {
        let mut numbers = Vec::new();
        while let Ok(Some(signal)) = self.source.read_signal() {
            if signal.ssi_signo == Signal::SIGXFSZ as u32 {
                continue;
            }
            self.last.set(Some(signal.ssi_signo as i32));
            if TERMINATING.iter().any(|&ends| ends as u32 == signal.ssi_signo)
                && self.ignored >> (signal.ssi_signo - 1) & 1 == 0
            {
                self.termination_signal.set(Some(signal.ssi_signo as i32));
            }
            if signal.ssi_code != FROM_KERNEL {
                numbers.push(signal.ssi_signo as i32);
            }
        }
        numbers
    }

    /// Returns the last termination signal that was read and that is not ignored. A replay acts on it directly, because
    /// the replayed program may have a handler for it.
    pub fn termination_signal(&self) -> Option<i32> {
        self.termination_signal.get()
    }

    /// Reads the pending signals and returns the most recent signal from any sender.
    pub fn last(&self) -> Option<i32> {
        let forwarded = self.to_forward();
        debug_assert!(forwarded.len() <= BLOCKED.len(), "a standard signal is pending at most once");
        self.last.get()
    }
}

impl Drop for BlockedSignals {
    fn drop(&mut self) {
        // Drain pending signals, which would otherwise kill the launcher when they are unblocked.
        let _ = self.to_forward();
        let _ = self.before.thread_set_mask();
        ORIGINAL.set(self.outer);
    }
}

/// The name of a signal, e.g. `SIGSEGV`.
pub fn name(number: i32) -> String {
    Signal::try_from(number).map_or_else(|_| format!("signal {number}"), |signal| signal.as_str().to_owned())
}

#[cfg(test)]
mod tests {
    use super::{BlockedSignals, name};
    use nix::sys::signal::{Signal, raise};
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;

    #[test]
    fn a_signal_that_a_process_sent_is_forwarded_and_does_not_end_us() {
        let blocked = BlockedSignals::new().unwrap();
        assert!(blocked.to_forward().is_empty());
        raise(Signal::SIGUSR1).unwrap();
        assert_eq!((blocked.to_forward(), blocked.termination_signal()), (vec![10], None));
        raise(Signal::SIGTERM).unwrap();
        assert_eq!((blocked.to_forward(), blocked.termination_signal()), (vec![15], Some(15)));
        raise(Signal::SIGHUP).unwrap();
        drop(blocked);
    }

    #[test]
    fn a_signal_that_arrives_while_a_program_starts_is_not_lost() {
        let blocked = BlockedSignals::new().unwrap();
        let twice = blocked.with_original_state(|| {
            raise(Signal::SIGTERM).unwrap();
            raise(Signal::SIGUSR1).unwrap();
            Command::new("sh").args(["-c", "kill -TERM $$"]).status().unwrap().signal()
        });
        assert_eq!((twice, blocked.to_forward()), (Some(15), vec![10, 15]));
    }

    #[test]
    fn sigxfsz_does_not_kill_the_launcher() {
        let blocked = BlockedSignals::new().unwrap();
        raise(Signal::SIGXFSZ).unwrap();
        assert!(blocked.to_forward().is_empty() && blocked.last().is_none());
        raise(Signal::SIGXFSZ).unwrap();
        drop(blocked);
    }

    #[test]
    fn signals_have_names() {
        assert_eq!((name(11).as_str(), name(34).as_str()), ("SIGSEGV", "signal 34"));
    }
}
