//! Reports of a replay that crashes differently from its recording, or not at all.

use super::{NOT_RECORDED, Report, ReportContext};
use crate::replay::gaps;
use relive_processes::launch::signals;
use relive_trace::control::Divergence;
use relive_trace::layout::fatal::FatalSignal;
use relive_trace::recording::Process;
use std::sync::atomic::Ordering::Relaxed;

const OR_SENT: &str = "; another process may have sent the signal, which this trace does not record";

impl ReportContext<'_> {
    /// Reports that `process` has replayed all its records but does not crash.
    pub(crate) fn missing_crash(mut self, process: &Process, crash: FatalSignal) -> Report {
        let (who, or_sent) = if crash.is_crash() {
            (format!("thread {}", self.recording.name(crash.thread)), "")
        } else {
            (format!("process {}", process.index), OR_SENT)
        };
        let how = self.describe_crash(process.main_thread, crash.signal, crash.instruction);
        let headline = format!("{who} crashed with {how} in the recording, but not in this replay");
        let (likely, remedy) = self.advise(process.main_thread, NOT_RECORDED.to_owned());
        let likely = format!("{likely}{or_sent}");
        Report {
            timeouts: gaps::timeouts(&self.recording.manifest, self.shared),
            headline,
            thread_lines: self.thread_lines(u32::MAX),
            likely,
            remedy,
            stuck_spin: None,
            program: None,
        }
    }

    /// A thread crashed, but not as recorded.
    pub(super) fn other_crash(mut self, divergence: &Divergence) -> Report {
        let (thread, event) = (divergence.thread.load(Relaxed), divergence.event.load(Relaxed));
        let found = self.describe_crash(thread, divergence.found.load(Relaxed) as u32, divergence.pc.load(Relaxed));
        let fatal = self.recording.process_of(thread).and_then(|process| process.fatal_signal);
        let recorded = match fatal.filter(FatalSignal::is_crash) {
            Some(crash) => {
                let how = self.describe_crash(thread, crash.signal, crash.instruction);
                format!(
                    "thread {} reached the end of its records and crashed with {how}",
                    self.recording.name(crash.thread)
                )
            }
            None => "it ran further".to_owned(),
        };
        let total = self.total(thread);
        let what = format!("after event {event} of {total}: it crashed with {found}; in the recording {recorded}");
        self.finish(thread, &what, None, NOT_RECORDED.to_owned())
    }

    /// The signal's name, and the source line of `instruction` in the process of `thread`.
    fn describe_crash(&mut self, thread: u32, signal: u32, instruction: u64) -> String {
        let pid = self.shared.turns().get(thread as usize).map_or(0, |slot| slot.pid.load(Relaxed));
        // `call_site` describes the byte before its argument.
        let place = self.symbolizer_of(pid).call_site(instruction.saturating_add(1));
        signals::name(signal.cast_signed()) + &place.map_or_default(|place| format!(" at {place}"))
    }
}
