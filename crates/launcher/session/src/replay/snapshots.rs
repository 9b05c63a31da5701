//! Prepares the control block of a replay that begins at snapshots, or takes them.

use super::Replayer;
use relive_control_block::control_block::ControlBlock;
use relive_trace::control::turn;
use relive_trace::recording::Snapshot;
use relive_trace::schedule::Entry;
use std::sync::atomic::Ordering::Relaxed;

impl Replayer {
    /// The snapshots of the image `process` at which a replay can begin in place of the start of the trace, in their order.
    /// There are none if other processes have to run too.
    pub fn later_snapshots(&self, process: u32) -> Vec<&Snapshot> {
        let is_alone = self.selection.only().is_some() || self.recording.process_count() == 1;
        let own = self.recording.snapshots().iter().filter(|snapshot| is_alone && snapshot.process == process);
        own.skip(self.recording.restored_from(process).is_some().into()).collect()
    }

    pub(super) fn configure_snapshots(&self, shared: &ControlBlock, start: Option<&Snapshot>) {
        let control = shared.control();
        if let Some((_, time)) = self.instrument.cut {
            control.flight.cut.store(time, Relaxed);
            control.flight.has_cuts.store(1, Relaxed);
        }
        let ticket = start.and_then(|start| start.shared_ticket).or_else(|| self.first_shared_ticket());
        control.scheduler.turn.ticket.store(ticket.unwrap_or(0), Relaxed);
        let Some(start) = start else { return };
        // The writes before the snapshot do not come, and the schedule orders the others.
        control.echoed.store(u64::MAX, Relaxed);
        for (index, slot) in (0..).zip(shared.turns()) {
            if start.threads.iter().all(|saved| saved.index != index)
                && let Some(events) = start.events_of(&self.recording, index)
            {
                slot.events.store(events, Relaxed);
                slot.is_done.store(1, Relaxed);
                slot.state.store(turn::ENDED, Relaxed);
            }
        }
    }

    /// The first run of the processes that share memory, if the trace lacks the start of the recording.
    fn first_shared_ticket(&self) -> Option<u64> {
        if self.recording.manifest.dropped_us == 0 {
            return None;
        }
        let ticket =
            |entry| if let Entry::Resume { ticket, is_shared: true, .. } = entry { Some(ticket) } else { None };
        self.recording.threads().filter_map(|thread| thread.schedule().find_map(ticket)).min()
    }
}
