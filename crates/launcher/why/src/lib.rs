//! `relive why`: follows the value that made a process fail back to where it came from. It only replays.
//!
//! Reading order: `report`, `start`, `follow`, `past`. `docs/internals/why.md` describes the design.
#![forbid(unsafe_code)]

mod buffered;
mod callees;
mod cause;
mod choice;
mod condition;
mod corruption;
mod decision;
mod exception;
mod failed_call;
mod fatal_call;
mod follow;
mod forked;
mod go;
mod joined;
pub mod json;
mod layout;
mod naming;
mod number;
mod order;
mod past;
mod position;
mod racing;
mod report;
mod rounds;
mod sanitizer;
mod sent;
mod start;
mod survey;
mod text;
mod transfer;
mod trap;
mod value;
mod visited;

pub use buffered::{Reordering, reordering};
pub use cause::{Cause, Doubt, Finding};
use layout::Layout;
use naming::Namer;
use past::Past;
pub use racing::{mark_races, may_race};
use relive_analyses::logical::{self, LogicalError, Reader};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::{Finish, Inspector, Step};
use relive_checkpoints::note::Note;
use relive_debuginfo::names::lookup::LookupError;
use relive_languages::Language;
use relive_processes::launch::signals::BlockedSignals;
use relive_processes::launch::supervise::Outcome;
use relive_session::replay::Replayer;
use relive_store::failure::FailedProcess;
use relive_trace::control::debugger::Moment;
use relive_trace::layout::fatal::is_crash_signal;
pub use report::{Action, Chain, Computation, End, Explanation, FailedCall, Failure, Link, Operand, Received, Rule};
pub use report::{Site, Subject, Trap};
use std::cell::RefCell;
use std::time::Instant;
pub use survey::survey;
pub use text::Detail;
pub use transfer::Transfer;
pub use visited::{Scene, scene_at};

/// The exit status of a Rust program or test that has panicked.
const PANIC_STATUS: i32 = 101;

/// Why there is no explanation.
#[derive(Debug, thiserror::Error)]
pub enum WhyError {
    /// The sender with this rank did not have the received value in its buffer.
    #[error("rank {0} had other bytes in its buffer when the send began")]
    OtherBytes(u32),
    /// It is not known where that sender had the value.
    #[error("the trace of rank {0} does not describe its buffer")]
    UnknownBuffer(u32),
    /// The replay has failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// Without recorded inputs a replay cannot go back.
    #[error("the trace has no recorded inputs, so its replay can't go back; record it again with the default options")]
    NeedsInputs,
    /// The replay has not reached the failure.
    #[error("the replay did not repeat the failure: {how}; {advice}")]
    NotRepeated {
        /// What it did instead.
        how: String,
        /// What to do.
        advice: &'static str,
    },
    /// This signal has ended the search.
    #[error("interrupted by signal {0}")]
    Interrupted(i32),
    /// The user's position is not one of the process.
    #[error(
        "the process has no such position; take one from `relive log` or `relive why`, with its --process and --rank"
    )]
    NoSuchMoment,
    /// The trace has only a later part of the run.
    #[error("that position lies before the first snapshot; record with a longer --keep-last")]
    BeforeSnapshot,
    /// The user's name stands for no value.
    #[error("find {value:?}: {cause}")]
    Lookup {
        /// The name.
        value: String,
        /// The reason.
        cause: LookupError,
    },
    /// The user's address is malformed.
    #[error(
        "find {0:?}: an address has the form 0x4010, 0x4010:BYTES or 0x4010:f64, and a register %rdx:4 or %xmm1+8:f32"
    )]
    BadAddress(String),
    /// The value is empty or too large.
    #[error("follow {value:?}: it has {size} bytes; name a part with 1 to {} bytes", value::BYTES_MAX)]
    BadSize {
        /// The name.
        value: String,
        /// Its size.
        size: u64,
    },
    /// The value is not in the memory of the process.
    #[error("read {value:?}: the address {address:#x} is not mapped at that moment; name the pointer to it instead")]
    Unmapped {
        /// The name.
        value: String,
        /// Its address.
        address: u64,
    },
}

/// How far the work has got.
#[derive(Clone, Copy, Debug)]
pub enum Progress {
    /// The replay up to the failure has run this many of so many events.
    Replaying(u64, u64),
    /// A search back from the failure is at this clock value of so many.
    Searching(u64, u64),
}

/// What to explain.
#[derive(Clone, Copy)]
pub struct Question<'a> {
    /// The process.
    pub process: &'a FailedProcess,
    /// Its exit is a call of `MPI_Abort`.
    pub aborts_job: bool,
    /// The name of the thread and the id of the function, if it has failed inside an MPI call.
    pub failed_call: Option<(&'a str, u32)>,
    /// The variable or address to follow, in place of the value that the failure suggests.
    pub value: Option<&'a str>,
    /// The moment to start from, in place of the failure.
    pub at: Option<Moment>,
    /// No chain is followed beyond this time.
    pub deadline: Option<Instant>,
    /// Is called many times a second.
    pub progress: &'a dyn Fn(Progress),
}

impl std::fmt::Debug for Question<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Question").field("process", self.process).field("value", &self.value).finish_non_exhaustive()
    }
}

/// Explains the failure of one process.
///
/// # Errors
/// [`WhyError`] if the replay does not repeat the failure, or the user's value does not exist.
pub fn explain(replayer: Replayer, question: &Question<'_>) -> Result<Explanation, WhyError> {
    if !replayer.recording().manifest.environment_recorded {
        return Err(WhyError::NeedsInputs);
    }
    let mut replayer = logical::for_process(replayer, question.process.number)?;
    if question.at.is_none() {
        logical::exit::prepare(&mut replayer, question.process.outcome)?;
    }
    let mut explanation = explain_selected(&replayer, question)?;
    forked::extend(replayer, &mut explanation, question)?;
    Ok(explanation)
}

fn explain_selected(replayer: &Replayer, question: &Question<'_>) -> Result<Explanation, WhyError> {
    inspect(replayer, question.process.number, question.progress, |inspector, progress| {
        examine(replayer, inspector, question, progress)
    })
}

/// Runs `work` on a replay of `process`. A divergence or a signal takes the place of its result.
fn inspect<T>(
    replayer: &Replayer,
    process: u32,
    progress: &dyn Fn(Progress),
    work: impl for<'a> FnOnce(Inspector<'a>, &'a dyn Fn(Progress)) -> Result<T, WhyError>,
) -> Result<T, WhyError> {
    let blocked = BlockedSignals::new().map_err(EngineError::from)?;
    let divergence = RefCell::new(None);
    let mut notify = |note: Note| {
        if let Some(report) = note.into_divergence(replayer.allowed()) {
            divergence.borrow_mut().get_or_insert(report.headline);
        }
    };
    let inspector = Inspector::start(replayer, &blocked, process, &mut notify);
    let explained = inspector.map_err(WhyError::from).and_then(|it| work(it, progress));
    if let Some(signal) = blocked.poll_termination() {
        return Err(WhyError::Interrupted(signal));
    }
    divergence.take().map_or(explained, |headline| Err(not_repeated(replayer, headline)))
}

fn not_repeated(replayer: &Replayer, how: String) -> WhyError {
    let may_race = !replayer.recording().is_serial() && replayer.recording().processes().any(|it| it.threads.len() > 1);
    let advice = if may_race {
        "if the program has data races, record it with `relive hunt` or --level serial"
    } else {
        "`relive replay` shows where it differs"
    };
    WhyError::NotRepeated { how, advice }
}

fn examine<'a>(
    replayer: &Replayer,
    mut inspector: Inspector<'a>,
    question: &Question<'_>,
    progress: &'a dyn Fn(Progress),
) -> Result<Explanation, WhyError> {
    let arguments = inspector.arguments();
    let entry = inspector.entry_point()?.unwrap_or(0);
    let (ending, last) = match question.at {
        Some(at) => (Ending::Position, position::reach(replayer, &mut inspector, at)?),
        None => (replay_to_failure(replayer, &mut inspector, question, entry)?, inspector.present()?),
    };

    inspector.on_search = Box::new(move |clock| progress(Progress::Searching(clock, last.at.clock)));
    let layout = Layout::new(replayer, inspector.mappings()?);
    let options = relive_analyses::races::options_for(replayer);
    let (reader, mut notes) = match Reader::find(replayer, &mut inspector) {
        Ok(reader) => (reader, Vec::new()),
        Err(LogicalError::Engine(error)) => return Err(error.into()),
        Err(unreadable) => (None, vec![unreadable.to_string()]),
    };
    let language = layout.language();
    let exit = logical::exit::explain(replayer, &mut inspector, reader.as_ref(), language)?;
    notes.extend(exit.note);
    let is_interpreted = exit.exception.is_some() || language.is_some_and(Language::is_interpreted);
    let namer = Namer::new(replayer.recording(), &layout, &options, reader);
    let past = &mut Past::new(inspector, layout);
    let start = start_at(past, &namer, ending, last, entry, is_interpreted, &mut notes)?;
    let at = exit.call.unwrap_or(start.step.at);
    let site = if start.failure == Failure::Exit { namer.site(past, at)? } else { namer.whole_site(past, at)? };
    let mut chains = Vec::new();
    if let Some(text) = question.value {
        chains.push(value::chain(past, &namer, &start.step, text)?);
    } else {
        past.inspector.deadline = question.deadline;
        let found = start::chains(past, &namer, &start);
        let is_late = past.inspector.is_late();
        past.inspector.deadline = None;
        let found = match found {
            Err(EngineError::Interrupted) if is_late => {
                notes.push("the time was up before the value could be followed; `relive why` has no limit".to_owned());
                Vec::new()
            }
            found => found?,
        };
        for raw in found {
            chains.push(namer.chain(past, &raw, None)?);
        }
    }
    let sites = chains.iter().flat_map(|chain| &chain.links).map(|link| &link.site).chain([&site]);
    let modules: Vec<&str> = sites.filter_map(|site| site.place.module.as_deref()).collect();
    if start.failure != Failure::Exit || !is_interpreted {
        notes.extend(namer.symbols().advice().into_iter().filter(|note| modules.iter().any(|it| note.starts_with(it))));
    }
    notes.extend(advice_on_allocator(replayer, language, start.failure, &chains));
    Ok(Explanation { arguments, language, failure: start.failure, site, exception: exit.exception, chains, notes })
}

/// Python keeps small objects in pools of its own, whose blocks relive does not know.
fn advice_on_allocator(
    replayer: &Replayer,
    language: Option<Language>,
    failure: Failure,
    chains: &[Chain],
) -> Option<String> {
    let is_open = chains.iter().all(|chain| chain.end != End::Freed);
    let is_bad_address = matches!(failure, Failure::BadAccess { .. } | Failure::BadJump { .. });
    let advice = "Python's own allocator hides where small objects were freed; record with PYTHONMALLOC=malloc";
    let environment = &replayer.recording().manifest.environment;
    let is_set = environment.iter().any(|(name, value)| name.0 == "PYTHONMALLOC" && value.0 == "malloc");
    (language == Some(Language::Python) && is_bad_address && is_open && !is_set).then(|| advice.to_owned())
}

/// What has failed at the step `last`, and which value to follow. `entry` is an address in the program.
fn start_at(
    past: &mut Past<'_>,
    namer: &Namer<'_>,
    ending: Ending,
    last: Step,
    entry: u64,
    is_interpreted: bool,
    notes: &mut Vec<String>,
) -> Result<start::Start, EngineError> {
    Ok(match ending {
        Ending::Position => position::start(&last),
        Ending::Signal(signal) => {
            let step = past.step_before(last.thread, Moment::after(last.at.clock))?;
            start::of_signal(past, namer, step.ok_or(EngineError::Unrepeatable)?, &last, signal)?
        }
        Ending::UnhandledSignal(signal) => start::of_signal(past, namer, last, &last, signal)?,
        Ending::InMpiCall { thread, function } => {
            let step = if last.thread == thread { Some(last) } else { past.step_before(thread, last.at)? };
            let step = step.ok_or(EngineError::Unrepeatable)?;
            start::Start { failure: Failure::InMpiCall { function }, step, suspect: start::Suspect::Nothing }
        }
        Ending::Other(Failure::Panic) if let Some(start) = go::of_fault(past, namer, &last)? => start,
        Ending::Other(Failure::Exit | Failure::Abort) if let Some(start) = start::in_handler(past, &last)? => start,
        // Their lines and their variables are not those of the machine code that exits.
        Ending::Other(failure) if is_interpreted => {
            start::Start { failure, step: last, suspect: start::Suspect::Nothing }
        }
        Ending::Other(Failure::Panic) if !past.layout.is_go() => {
            let first = joined::first_panic(past, namer, last, notes)?;
            start::without_signal(past, namer, &first, Failure::Panic, entry)?
        }
        Ending::Other(failure) => start::without_signal(past, namer, &last, failure, entry)?,
    })
}

/// Halts the process at its fatal signal, its last panic or its last system call.
fn replay_to_failure(
    replayer: &Replayer,
    inspector: &mut Inspector<'_>,
    question: &Question<'_>,
    entry: u64,
) -> Result<Ending, WhyError> {
    let recorded = question.process.outcome;
    let layout = Layout::new(replayer, inspector.mappings()?);
    inspector.set_heap_functions(layout.heap_functions.unwrap_or_default())?;
    let (breakpoints, marked) = match recorded {
        Some(Outcome::Exited(status)) if let Some(of_go) = go::breakpoints(&layout, entry, status) => of_go,
        Some(Outcome::Exited(PANIC_STATUS)) => {
            // Unlike `rust_panic`, this is not called again when a panic is passed on.
            let hooks = layout.functions(entry, |name| name.contains("panic_with_hook"));
            (hooks.into_iter().map(|(_, address)| address).collect(), Failure::Panic)
        }
        _ => (Vec::new(), Failure::Exit),
    };
    let threads = replayer.recording().process(question.process.number).map_or(&[][..], |process| &process.threads);
    let total = threads.iter().filter_map(|&thread| replayer.recording().thread(thread)).map(|it| it.events).sum();
    let progress = |events| (question.progress)(Progress::Replaying(events, total));
    let (finish, hit) = inspector.finish(&breakpoints, threads, &progress)?;
    log::debug!("the replay has reached its end: {finish:?}");
    let has_crashed = matches!(recorded, Some(Outcome::Killed(signal)) if is_crash_signal(signal.cast_unsigned()));
    let (at, failure) = match finish {
        Finish::Signal(signal) if recorded.is_none_or(|it| it == Outcome::Killed(signal.cast_signed())) => {
            return Ok(Ending::Signal(signal));
        }
        Finish::Over(_, outcome @ Some(Outcome::Killed(signal))) if has_crashed && outcome == recorded => {
            inspector.go_before_death()?;
            return Ok(Ending::UnhandledSignal(signal.cast_unsigned()));
        }
        Finish::Over(at, outcome @ Some(Outcome::Exited(_))) if outcome == recorded => {
            hit.map_or((at, if question.aborts_job { Failure::Abort } else { Failure::Exit }), |stop| (stop.at, marked))
        }
        // The replay lacks the library, and so ends where that has failed.
        Finish::Over(at, None)
            if let Some((name, function)) = question.failed_call
                && let Some(&thread) = threads.iter().find(|&&thread| replayer.recording().name(thread) == name) =>
        {
            inspector.go_to(at)?;
            return Ok(Ending::InMpiCall { thread, function });
        }
        Finish::Over(at, _) if !has_crashed && !matches!(recorded, Some(Outcome::Exited(_))) => {
            (at, Failure::Unfinished)
        }
        _ => return Err(not_repeated(replayer, "it ends in another way than the recorded run".to_owned())),
    };
    inspector.go_to(at)?;
    Ok(Ending::Other(failure))
}

/// Where the first replay has halted.
#[derive(Clone, Copy)]
enum Ending {
    Signal(u32),
    /// Before the last instruction. The signal was blocked, or the stack had no room for the runtime's handler.
    UnhandledSignal(u32),
    /// At the end of the recording, with this thread in a call of this MPI function.
    InMpiCall {
        thread: u32,
        function: u32,
    },
    Other(Failure),
    /// Where the user has asked for.
    Position,
}
