//! Estimates the source lines of many [visits](relive_trace::stalls::Visit) in one replay, for `hunt --again`.
//!
//! The replay never goes back, so it halts near each visit and not at it. [`scene_at`](super::scene_at) has the exact line.

use super::layout::Layout;
use super::naming::Namer;
use super::past::Past;
use super::{WhyError, inspect};
use relive_analyses::logical::{self, Reader};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Inspector;
use relive_debuginfo::names::Frame;
use relive_session::replay::Replayer;
use relive_trace::control::debugger::Moment;
use relive_trace::stalls::Location;
use std::time::Instant;

/// How far the replay has got.
#[derive(Default)]
struct Cursor {
    calls: u64,
    start_of_first_run: Option<u64>,
}

impl Cursor {
    fn go_near(&mut self, inspector: &mut Inspector<'_>, location: &Location) -> Result<Moment, EngineError> {
        let start = match (location.ticket, self.start_of_first_run) {
            (None, _) => {
                let further = location.count.saturating_sub(std::mem::replace(&mut self.calls, location.count));
                return inspector.go_to_call(location.call.ok_or(EngineError::Unrepeatable)?, further);
            }
            (Some(0), Some(start)) => start,
            (Some(0), None) => *self.start_of_first_run.insert(inspector.start_of_first_run()?),
            (Some(ticket), _) => inspector.start_of_run(ticket)?,
        };
        let now = inspector.present()?.at.clock;
        Ok(inspector.advance((start + location.count).saturating_sub(now))?.at)
    }
}

/// Calls `each` with the index of each of `locations` and the user's frame there, until the `deadline`.
///
/// The locations belong to one process, and are in their order. Either all have a ticket, or all count the same system call.
///
/// # Errors
/// [`WhyError`] if the replay does not get to the last one.
pub fn survey(
    replayer: Replayer,
    locations: &[Location],
    deadline: Instant,
    each: &mut dyn FnMut(usize, Frame),
) -> Result<(), WhyError> {
    let Some(first) = locations.first() else { return Ok(()) };
    let replayer = &logical::for_process(replayer, first.process)?;
    let options = relive_analyses::races::options_for(replayer);
    inspect(replayer, first.process, &|_| {}, |inspector, _| {
        let mut past = Past::new(inspector, Layout::new(replayer, Vec::new()));
        let mut namer = Namer::new(replayer.recording(), &past.layout, &options, None);
        let mut cursor = Cursor::default();
        for (index, location) in locations.iter().enumerate().take_while(|_| Instant::now() < deadline) {
            let at = cursor.go_near(&mut past.inspector, location)?;
            let mappings = past.inspector.mappings()?;
            if logical::code_of(replayer, &mappings).len() != past.layout.code.len() {
                past.layout = Layout::new(replayer, mappings);
                let reader = Reader::find(replayer, &mut past.inspector).ok().flatten();
                namer = Namer::new(replayer.recording(), &past.layout, &options, reader);
            }
            each(index, namer.site(&mut past, at)?.place);
        }
        Ok(())
    })
}
