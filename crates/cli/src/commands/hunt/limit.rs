//! Keeps the replays behind a hunt's report within `--time`, and starts none after Ctrl-C.

use anyhow::{Result, bail};
use relive_hunt::runs_under_way;
use relive_processes::launch::signals::{BlockedSignals, is_asked_to_end};
use relive_processes::procfs;
use rustix::process::Signal;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// The report may take this much longer than the hunt's time. Then its replays are killed, and it names the command for
/// the rest.
const REPORT_TIME: Duration = Duration::from_millis(2500);
/// How often that limit is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The end of a hunt's time, with the share of `--why`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limit(pub(super) Option<Instant>);

impl Limit {
    /// The end of this share of the time that is left.
    pub(super) fn share(self, share: f64) -> Self {
        let now = Instant::now();
        Self(self.0.map(|end| now + end.saturating_duration_since(now).mul_f64(share)))
    }

    pub(super) fn for_replays(self) -> Option<Instant> {
        self.0?.checked_add(REPORT_TIME)
    }

    fn check(self) -> Result<()> {
        if is_asked_to_end() {
            bail!("the hunt was interrupted");
        }
        if self.0.is_some_and(|end| end.elapsed() > REPORT_TIME) {
            bail!("the time was up");
        }
        Ok(())
    }

    /// Does `work`. Its replays are killed at the limit, and whatever it has made of that is thrown away.
    pub(super) fn within<T>(self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.check()?;
        std::thread::scope(|scope| {
            let (working, has_finished) = channel::<()>();
            // The new thread must not take the signals that a replay waits for.
            let blocked = BlockedSignals::new()?;
            scope.spawn(move || {
                while has_finished.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    if self.check().is_err() {
                        // The trials of a recipe may have changed files.
                        for (pid, _) in procfs::descendants(std::process::id(), &runs_under_way()) {
                            procfs::signal(pid, Signal::KILL);
                        }
                    }
                }
            });
            drop(blocked);
            let result = work();
            drop(working);
            self.check().and(result)
        })
    }
}
