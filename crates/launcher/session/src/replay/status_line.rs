//! Shows on the terminal how far a long replay has got.
//!
//! The program writes to the same terminal. So the line is drawn only while it is empty, and the runtime erases it before
//! it echoes output.

use super::Replayer;
use relive_control_block::control_block::ControlBlock;
use relive_trace::control::status_line::{DRAWING, EMPTY, ERASE, PROGRESS};
use std::io::{self, IsTerminal};
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::{Duration, Instant};

/// A shorter replay shows nothing.
const FIRST_DRAWING: Duration = Duration::from_secs(2);
/// The time between two drawings of the progress.
const DRAWING_INTERVAL: Duration = Duration::from_millis(250);

impl Replayer {
    /// Makes long replays show their progress, if standard error is a terminal. `print` writes text there.
    #[must_use]
    pub fn showing_progress(self, print: fn(&str)) -> Self {
        // Without recorded inputs the program writes by itself, and would not erase the line.
        let is_clear = self.recording.manifest.environment_recorded || !io::stdout().is_terminal();
        Self { print_progress: (is_clear && io::stderr().is_terminal()).then_some(print), ..self }
    }

    pub(super) fn note_terminals(&self, shared: &ControlBlock) {
        if self.print_progress.is_some() {
            let [output, error] = &shared.control().terminals;
            output.store(io::stdout().is_terminal().into(), Relaxed);
            error.store(1, Relaxed);
        }
    }

    /// How much of the trace the replay has passed.
    fn percent(&self, shared: &ControlBlock) -> u64 {
        let mark = shared.control().flight.last_mark.load(Relaxed);
        let mut done = mark.saturating_sub(self.recording.manifest.dropped_us);
        let mut all = self.duration().as_micros() as u64;
        if mark == 0 {
            all = 0;
            let threads = self.selection.processes(&self.recording).flat_map(|process| &process.threads);
            for thread in threads.filter_map(|&index| self.recording.thread(index)) {
                let slot = &shared.turns()[thread.index as usize];
                done += slot.events.load(Relaxed) + slot.calls.load(Relaxed).min(thread.calls);
                all += thread.events + thread.calls;
            }
        }
        (done.saturating_mul(100) / all.max(1)).min(99)
    }
}

/// The line of one replay, or of one movement under a debugger. Dropping it erases the line.
#[derive(Debug)]
pub struct StatusLine<'a> {
    replayer: &'a Replayer,
    shared: &'a ControlBlock,
    start: Instant,
    due: Duration,
}

impl<'a> StatusLine<'a> {
    /// Starts to count the time.
    pub fn begin(replayer: &'a Replayer, shared: &'a ControlBlock) -> Self {
        Self { replayer, shared, start: Instant::now(), due: FIRST_DRAWING }
    }

    /// Draws the line if that is due.
    pub fn update(&mut self) {
        let elapsed = self.start.elapsed();
        let (Some(print), true) = (self.replayer.print_progress, elapsed >= self.due) else { return };
        self.due = elapsed + DRAWING_INTERVAL;
        let text =
            format!("{ERASE}relive: replaying, {} % after {} s", self.replayer.percent(self.shared), elapsed.as_secs());
        if self.change(EMPTY, DRAWING) || self.change(PROGRESS, DRAWING) {
            print(&text);
            self.change(DRAWING, PROGRESS);
        }
    }

    fn change(&self, from: u32, to: u32) -> bool {
        self.shared.control().status_line.compare_exchange(from, to, SeqCst, SeqCst).is_ok()
    }
}

impl Drop for StatusLine<'_> {
    fn drop(&mut self) {
        if let Some(print) = self.replayer.print_progress
            && self.change(PROGRESS, EMPTY)
        {
            print(ERASE);
        }
    }
}
