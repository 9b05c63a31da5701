//! Finds the source line of a [visit](relive_trace::stalls::Visit) that a run of a hunt has logged.

use super::layout::Layout;
use super::naming::Namer;
use super::past::Past;
use super::{Site, WhyError, inspect};
use iced_x86::Mnemonic;
use relive_analyses::logical::{self, Reader};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::Inspector;
use relive_debuginfo::frames;
use relive_debuginfo::names::Frame;
use relive_languages::LogicalThread;
use relive_session::replay::Replayer;
use relive_trace::control::debugger::Moment;
use relive_trace::stalls::Location;
use std::ffi::OsString;

/// A call and the stubs behind it have at most this many ticks.
const STUB_TICKS: u64 = 6;

/// A thread at a visit.
#[derive(Clone, Debug)]
pub struct Scene {
    /// Where it is.
    pub site: Site,
    /// The arguments of its process, with the name of the program first.
    pub arguments: Vec<OsString>,
    /// If that is in Go's scheduler: the name of each of the user's goroutines, and where it is.
    pub goroutines: Vec<(String, Frame)>,
}

/// The moment of the thread's next instruction at a point, and otherwise that of its last call.
fn moment(inspector: &mut Inspector<'_>, location: &Location) -> Result<Moment, EngineError> {
    let last_before = |inspector: &mut Inspector<'_>, limit| {
        let steps = inspector.steps_before(location.thread, limit, STUB_TICKS)?;
        // The linker's stub of the called function has no name.
        let call = steps.iter().rfind(|step| matches!(step.instruction.mnemonic(), Mnemonic::Call | Mnemonic::Syscall));
        Ok(call.or(steps.last()).ok_or(EngineError::Unrepeatable)?.at)
    };
    let Some(ticket) = location.ticket else {
        let call = inspector.go_to_call(location.call.ok_or(EngineError::Unrepeatable)?, location.count)?;
        return last_before(inspector, call);
    };
    let start = if ticket == 0 { inspector.start_of_first_run()? } else { inspector.start_of_run(ticket)? };
    let at = Moment { clock: start + location.count, ip: location.ip };
    // A replay cannot halt at every point. The last call before such a one stands for it.
    if at.ip != 0 && !matches!(inspector.go_to(at), Err(EngineError::Unrepeatable)) {
        return Ok(at);
    }
    match last_before(inspector, Moment { clock: at.clock + 1, ip: 0 }) {
        // The process has no further tick.
        Err(EngineError::Unrepeatable) => Ok(at),
        found => found,
    }
}

fn users_frame(thread: &LogicalThread) -> Option<Frame> {
    thread.stack.iter().find(|frame| !frames::is_system(frame)).cloned()
}

/// Describes the thread at `location`.
///
/// # Errors
/// [`WhyError`] if the replay does not get there.
pub fn scene_at(replayer: Replayer, location: &Location) -> Result<Scene, WhyError> {
    let replayer = &logical::for_process(replayer, location.process)?;
    inspect(replayer, location.process, &|_| {}, |mut inspector, _| {
        let arguments = inspector.arguments().unwrap_or_default();
        let at = moment(&mut inspector, location)?;
        // A point is exact, but the last call before a moment may be another thread's.
        let is_at_point = location.ip != 0 && at.ip == location.ip;
        if inspector.go_to(at)?.thread != location.thread && !is_at_point {
            return Err(EngineError::Unrepeatable.into());
        }
        let layout = Layout::new(replayer, inspector.mappings()?);
        let options = relive_analyses::races::options_for(replayer);
        let reader = Reader::find(replayer, &mut inspector).ok().flatten();
        let is_go = layout.is_go();
        // The native frames remain if the runtime cannot be read.
        let threads = reader.as_ref().filter(|_| is_go).and_then(|it| it.present_threads(&mut inspector).ok());
        let namer = Namer::new(replayer.recording(), &layout, &options, reader);
        let site = namer.whole_site(&mut Past::new(inspector, layout), at)?;
        let mut goroutines = Vec::new();
        if frames::is_system(&site.place) || site.place.line.is_none() {
            goroutines.extend(threads.iter().flatten().filter_map(|it| Some((it.name.clone(), users_frame(it)?))));
        }
        Ok(Scene { site, arguments, goroutines })
    })
}
