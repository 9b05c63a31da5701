//! The progress bars for packing and unpacking a trace, and for the replays of an analysis.

use indicatif::{ProgressBar, ProgressStyle};
use relive_processes::launch::signals::BlockedSignals;
use relive_session::replay::Replayer;
use std::io;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// A progress bar, which is drawn only on a terminal.
pub(crate) fn bar(what: &'static str, quiet: bool) -> ProgressBar {
    let bar = if quiet { ProgressBar::hidden() } else { ProgressBar::new(0) };
    let style = ProgressStyle::with_template("{prefix} {wide_bar} {binary_bytes} of {binary_total_bytes}");
    bar.with_prefix(what).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

pub(crate) fn advance(bar: &ProgressBar, done: u64, all: u64) {
    bar.set_length(all);
    bar.set_position(done);
}

/// A progress bar that follows the replays of a trace until it is dropped.
pub(crate) struct ReplayBar {
    pub(crate) bar: ProgressBar,
    /// The thread that draws the bar ends when the sender is dropped.
    drawer: Option<(Sender<()>, JoinHandle<()>)>,
}

impl ReplayBar {
    pub(crate) fn of(replayer: &Replayer, what: &'static str, quiet: bool) -> io::Result<Self> {
        /// How often the bar is updated.
        const POLL_INTERVAL: Duration = Duration::from_millis(100);
        let bar = if quiet { ProgressBar::hidden() } else { ProgressBar::new(replayer.recording().events()) };
        if bar.is_hidden() {
            return Ok(Self { bar, drawer: None });
        }
        // A program may compute for long without an event, so the time shows that the replay is alive.
        let style = ProgressStyle::with_template("{prefix}{wide_bar} {human_pos} of {human_len} events, {elapsed}");
        let bar = bar.with_prefix(what).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
        let (progress, shown) = (replayer.progress(), bar.clone());
        let (sender, end) = mpsc::channel();
        // Signals must reach the thread that waits for the replay. In this one they would kill relive without any cleanup.
        let _blocked = BlockedSignals::new()?;
        let drawer = thread::Builder::new().spawn(move || {
            while end.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                shown.set_position(progress.events().unwrap_or(shown.position()));
                shown.tick();
            }
        })?;
        Ok(Self { bar, drawer: Some((sender, drawer)) })
    }
}

/// Shows the replay with this `number` of a search for secrets.
pub(crate) fn watch_replays(replayer: &Replayer, number: u32) -> Box<dyn std::any::Any> {
    let shown = ReplayBar::of(replayer, "", false);
    Box::new(shown.inspect(|shown| shown.bar.set_prefix(format!("looking for secrets, replay {number} "))))
}

impl Drop for ReplayBar {
    fn drop(&mut self) {
        if let Some((sender, drawer)) = self.drawer.take() {
            drop(sender);
            let _ = drawer.join();
        }
        self.bar.finish_and_clear();
    }
}
