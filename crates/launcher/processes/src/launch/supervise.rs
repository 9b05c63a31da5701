//! Waits for a child process through a pidfd, while forwarding signals and watching an alarm descriptor and a timeout.

use crate::launch::signals::BlockedSignals;
use relive_trace::manifest;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, WaitOptions, pidfd_open, pidfd_send_signal, waitpid};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::process::Child;
use std::time::Duration;

/// How a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The process exited with this code.
    Exited(i32),
    /// This signal killed the process.
    Killed(i32),
}

impl Outcome {
    /// Returns the exit status as a shell reports it: the code, or 128 plus the signal.
    pub fn exit_status(self) -> u8 {
        match self {
            Outcome::Exited(code) => code as u8,
            Outcome::Killed(signal) => (128 + signal) as u8,
        }
    }

    /// What the process did, as the rest of a sentence about it.
    pub fn describe(self) -> String {
        match self {
            Outcome::Exited(code) => format!("exited with {code}"),
            Outcome::Killed(signal) => format!("was killed by {}", super::signals::name(signal)),
        }
    }

    /// The form in which a manifest has it.
    pub fn stored(self) -> manifest::Outcome {
        match self {
            Outcome::Exited(code) => manifest::Outcome::Exited(code as u8),
            Outcome::Killed(signal) => manifest::Outcome::Killed(signal as u8),
        }
    }
}

impl From<manifest::Outcome> for Outcome {
    fn from(stored: manifest::Outcome) -> Self {
        match stored {
            manifest::Outcome::Exited(code) => Self::Exited(code.into()),
            manifest::Outcome::Killed(signal) => Self::Killed(signal.into()),
        }
    }
}

/// Why a wait returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Woken {
    /// The process ended.
    Ended(Outcome),
    /// The alarm descriptor is readable.
    Alarm,
    /// The timeout expired.
    Tick,
}

/// A child process and its pidfd.
#[derive(Debug)]
pub struct SupervisedChild {
    /// Keeps the child's pipes open.
    _child: Option<Child>,
    pid: Pid,
    descriptor: OwnedFd,
}

impl SupervisedChild {
    /// Takes over a child that has not been reaped yet.
    ///
    /// # Errors
    /// Any error from `pidfd_open`.
    pub fn new(child: Child) -> io::Result<Self> {
        let pid = Pid::from_child(&child);
        Ok(Self { _child: Some(child), pid, descriptor: pidfd_open(pid, PidfdFlags::empty())? })
    }

    /// Takes over a child that another process has created.
    ///
    /// # Errors
    /// If there is no such process.
    pub fn adopt(pid: u32) -> io::Result<Self> {
        let pid = Pid::from_raw(pid.cast_signed()).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Self { _child: None, pid, descriptor: pidfd_open(pid, PidfdFlags::empty())? })
    }

    /// Returns the child's process ID.
    pub fn pid(&self) -> u32 {
        self.pid.as_raw_pid().cast_unsigned()
    }

    /// Waits until the process ends, `alarm` becomes readable or `timeout` expires. Forwards signals to the process
    /// meanwhile.
    ///
    /// # Errors
    /// Any error from `poll` or `waitpid`.
    pub fn wait(
        &self,
        blocked: &BlockedSignals,
        alarm: Option<BorrowedFd<'_>>,
        timeout: Option<Duration>,
    ) -> io::Result<Woken> {
        let timeout = timeout.map(timespec);
        loop {
            let mut sources = vec![
                PollFd::from_borrowed_fd(self.descriptor.as_fd(), PollFlags::IN),
                PollFd::from_borrowed_fd(blocked.descriptor(), PollFlags::IN),
            ];
            sources.extend(alarm.map(|alarm| PollFd::from_borrowed_fd(alarm, PollFlags::IN)));
            match poll(&mut sources, timeout.as_ref()) {
                Err(rustix::io::Errno::INTR) => continue,
                other => other?,
            };
            let ready: Vec<bool> = sources.iter().map(|source| !source.revents().is_empty()).collect();
            if ready[0] {
                return self.reap().map(Woken::Ended);
            }
            if ready[1] {
                blocked.to_forward().into_iter().for_each(|number| crate::syscalls::kill(self.pid(), number));
                continue;
            }
            return Ok(if ready.get(2) == Some(&true) { Woken::Alarm } else { Woken::Tick });
        }
    }

    /// Returns a descriptor that is readable once the process has ended.
    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.descriptor.as_fd()
    }

    /// Reaps the process if it has ended.
    ///
    /// # Errors
    /// Any error from `poll` or `waitpid`.
    pub fn try_wait(&self) -> io::Result<Option<Outcome>> {
        self.has_ended()?.then(|| self.reap()).transpose()
    }

    /// Whether the process has ended. It is not reaped.
    ///
    /// # Errors
    /// If `poll` fails.
    pub fn has_ended(&self) -> io::Result<bool> {
        let mut source = [PollFd::new(&self.descriptor, PollFlags::IN)];
        Ok(poll(&mut source, Some(&Timespec { tv_sec: 0, tv_nsec: 0 }))? > 0)
    }

    /// Kills the process and reaps it.
    pub fn kill(&self) {
        // Signal through the pidfd, which cannot name another process once this one has been reaped.
        if pidfd_send_signal(&self.descriptor, Signal::KILL).is_ok() {
            let _ = self.reap();
        }
    }

    /// Like [`Self::kill`], but first gives the process `grace` to end by itself.
    pub fn kill_after(&self, grace: Duration) {
        let mut source = [PollFd::new(&self.descriptor, PollFlags::IN)];
        // After an error the process is killed at once.
        let _ = poll(&mut source, Some(&timespec(grace)));
        self.kill();
    }

    fn reap(&self) -> io::Result<Outcome> {
        loop {
            match waitpid(Some(self.pid), WaitOptions::empty()) {
                Err(rustix::io::Errno::INTR) | Ok(None) => {}
                Err(error) => return Err(error.into()),
                Ok(Some((_, status))) => {
                    let killed = status.terminating_signal().map(Outcome::Killed);
                    return Ok(killed.unwrap_or_else(|| Outcome::Exited(status.exit_status().unwrap_or(0))));
                }
            }
        }
    }
}

fn timespec(time: Duration) -> Timespec {
    Timespec { tv_sec: time.as_secs() as i64, tv_nsec: time.subsec_nanos().into() }
}

#[cfg(test)]
mod tests {
    use super::{Outcome, SupervisedChild, Woken};
    use crate::launch::signals::BlockedSignals;
    use std::process::{Command, Stdio};
    use std::time::Duration;

    fn start(blocked: &BlockedSignals, script: &str) -> SupervisedChild {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", script]).stdin(Stdio::null());
        SupervisedChild::new(blocked.with_original_state(|| command.spawn()).unwrap()).unwrap()
    }

    #[test]
    fn exit_codes_and_signals_are_distinguished() {
        let blocked = BlockedSignals::new().unwrap();
        assert_eq!(start(&blocked, "exit 7").wait(&blocked, None, None).unwrap(), Woken::Ended(Outcome::Exited(7)));
        assert_eq!(start(&blocked, "kill -9 $$").wait(&blocked, None, None).unwrap(), Woken::Ended(Outcome::Killed(9)));
        assert_eq!((Outcome::Exited(7).exit_status(), Outcome::Killed(9).exit_status()), (7, 137));
    }

    #[test]
    fn a_signal_reaches_the_program_and_the_time_can_run_out() {
        let blocked = BlockedSignals::new().unwrap();
        let child = start(&blocked, "exec sleep 1000");
        assert_eq!(child.wait(&blocked, None, Some(Duration::from_millis(1))).unwrap(), Woken::Tick);
        crate::syscalls::raise(rustix::process::Signal::TERM);
        assert_eq!(child.wait(&blocked, None, None).unwrap(), Woken::Ended(Outcome::Killed(15)));
    }
}
