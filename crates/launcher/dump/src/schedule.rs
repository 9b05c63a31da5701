//! The lines of `relive dump` for a thread's schedule at the serial level.

use super::{Fields, Line, RecordKind};
use relive_trace::schedule::{Entry, Position, Wake};
use relive_trace::stream::ThreadStream;

/// The lines for the entries that lie within the recording. An entry without a position has that of the one before.
pub(super) fn lines(thread: &ThreadStream) -> impl Iterator<Item = Line> + '_ {
    let index = (!thread.schedule.is_empty()).then(|| thread.index());
    let mut event = thread.restored_at().unwrap_or(0);
    thread.schedule().map_while(move |entry| {
        event = entry.position().map_or(event, |at| at.events);
        let clock = event.checked_sub(1).map_or(Some(thread.start_clock), |last| index.as_ref()?.time(last))?;
        let (kind, fields) = describe(entry);
        Some(Line { event, clock, kind, fields })
    })
}

fn describe(entry: Entry) -> (RecordKind, Fields) {
    let place = |at: Position| vec![("anchors", at.anchors.into()), ("ticks", at.ticks.into())];
    let before = |at, ip: u64| [place(at), vec![("address", format!("{ip:#x}").into())]].concat();
    match entry {
        Entry::Start { trigger } => (RecordKind::Start, vec![("trigger", trigger.into())]),
        Entry::Resume { ticket, is_shared, wake } => {
            let after = match wake {
                Wake::Woken => "wake",
                Wake::TimedOut => "timeout",
                Wake::Interrupted => "interruption",
                Wake::Restarted => "restart",
            };
            (RecordKind::Resume, vec![("ticket", ticket.into()), ("shared", is_shared.into()), ("after", after.into())])
        }
        Entry::Mark(mark) => (RecordKind::Mark, vec![("microseconds", mark.time.into())]),
        Entry::Buffer(at, ip) => (RecordKind::Buffer, before(at, ip)),
        Entry::Return(at, ip) => (RecordKind::Return, before(at, ip)),
        Entry::Wait(at) => (RecordKind::Block, place(at)),
        Entry::Preempt(at, ip) => (RecordKind::Preempt, before(at, ip)),
        Entry::Signal(at, ip, number) => {
            (RecordKind::Interrupt, [before(at, ip), vec![("number", number.into())]].concat())
        }
    }
}
