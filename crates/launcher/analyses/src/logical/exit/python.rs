//! Visits the moments at which Python's interpreter has the exception behind its exit.
//! `docs/internals/languages.md` lists them.

use super::Exit;
use crate::logical::{OnlyMemory, Reader, View};
use relive_checkpoints::EngineError;
use relive_checkpoints::inspector::{Inspector, Sought, Step};
use relive_languages::exceptions::{Exception, Fate};
use relive_languages::{FailedTest, Halted, Interpreter, Landmarks, NativeThread, Process};
use relive_trace::control::debugger::Moment;

/// Each is a halt, so a program that logs exceptions in a loop would take hours.
const INQUIRIES_MAX: usize = 20_000;
/// `sys.exit` of 3.11 leaves it to the first handler to make the exception, which is reached within this time.
const UNWINDING_TICKS: u64 = 1 << 14;

/// What the state just before the exit says.
#[derive(Default)]
struct Last {
    handled: Option<Exception>,
    /// A runner may have turned an exception into the exit status.
    has_runner: bool,
    /// The exit comes from a test, so it is not the verdict on earlier ones.
    runs_test: bool,
    failed: Vec<FailedTest>,
}

/// What runners have caught.
#[derive(Default)]
struct Caught {
    /// The first failure of a test, or that of the worker process.
    failure: Option<Exception>,
    /// The last exception before it that has ended a thread.
    of_thread: Option<Exception>,
    note: Option<String>,
}

/// The moment at which the thread of `end` has last asked to exit.
fn exit_call(inspector: &mut Inspector<'_>, landmarks: &Landmarks, end: &Step) -> Result<Option<Moment>, EngineError> {
    let instructions = landmarks.exit.into_iter().chain(landmarks.exit_exception).collect();
    let mut sought = Sought { instructions, thread: Some(end.thread), ..Sought::default() };
    let Some(last) = inspector.last_hit(&sought, end.at)?.map(|hit| hit.stop.at) else { return Ok(None) };
    if Some(last.ip) == landmarks.exit {
        return Ok(Some(last));
    }
    sought.since = last.clock.saturating_sub(UNWINDING_TICKS);
    let earlier = inspector.last_hit(&sought, last)?.map(|hit| hit.stop.at);
    Ok(earlier.filter(|at| Some(at.ip) == landmarks.exit).or(Some(last)))
}

impl Reader<'_> {
    /// Asks the interpreter at `step`, which is the present.
    fn ask<T>(&self, halted: &dyn Halted, step: &Step, question: impl FnOnce(Interpreter<'_>) -> T) -> T {
        let process = Process { halted, image: &self.image, threads: &[] };
        let thread = NativeThread { fs_base: step.fs_base, ..NativeThread::default() };
        question(self.runtime.interpreter(&process, &thread).expect("the caller has checked the language"))
    }

    fn last_state(&self, inspector: &mut Inspector<'_>, at: Moment) -> Result<Last, EngineError> {
        let step = inspector.go_to(at)?;
        Ok(self.ask(&View { replayer: self.replayer, halt: &inspector.halt()? }, &step, |python| {
            let runs_test = python.runs_test();
            let failed = if runs_test { Vec::new() } else { python.failed_tests() };
            Last { handled: python.handled(), has_runner: python.has_runner(), runs_test, failed }
        }))
    }

    /// Replays up to the first failure, or to `end`. Tests count only if there is a list of those that have `failed`.
    fn caught(
        &self,
        inspector: &mut Inspector<'_>,
        landmarks: &Landmarks,
        failed: Option<&[FailedTest]>,
        end: Moment,
    ) -> Result<Caught, EngineError> {
        let mut caught = Caught::default();
        inspector.go_to(Moment::START)?;
        for _ in 0..INQUIRIES_MAX {
            let Some(step) = inspector.next_hit(&landmarks.inquiries, end)? else { return Ok(caught) };
            let memory = OnlyMemory(inspector.memory()?);
            let Some(found) = self.ask(&memory, &step, |it| it.failure(failed.unwrap_or_default())) else { continue };
            match found.fate {
                Fate::EndedThread => caught.of_thread = Some(found),
                Fate::FailedTest if failed.is_none() => {}
                _ => return Ok(Caught { failure: Some(found), ..caught }),
            }
        }
        caught.note = Some(format!("relive has looked only at the first {INQUIRIES_MAX} exceptions that were caught"));
        Ok(caught)
    }

    pub(super) fn exit_of_python(&self, inspector: &mut Inspector<'_>) -> Result<Exit, EngineError> {
        let mut end = inspector.present()?;
        let mark = self.ask(&OnlyMemory(inspector.memory()?), &end, |python| python.finalising_mark());
        if let Some(address) = mark {
            let sought = Sought { writes: Some(address..address + 8), ..Sought::default() };
            let Some(hit) = inspector.last_hit(&sought, end.at)? else { return Ok(Exit::default()) };
            end = inspector.go_to(hit.stop.at)?;
        }
        let (landmarks, uncaught) =
            self.ask(&OnlyMemory(inspector.memory()?), &end, |it| (it.landmarks(), it.uncaught()));
        let call = if mark.is_some() && uncaught.is_none() { exit_call(inspector, &landmarks, &end)? } else { None };
        let last =
            if uncaught.is_none() { self.last_state(inspector, call.unwrap_or(end.at))? } else { Last::default() };
        let has_threads =
            self.replayer.recording().process_of(end.thread).is_some_and(|process| process.threads.len() > 1);
        let mut caught = Caught::default();
        if has_threads || last.has_runner {
            let failed = (last.has_runner && !last.runs_test).then_some(&last.failed[..]);
            caught = self.caught(inspector, &landmarks, failed, end.at)?;
        }
        let reported = last.failed.into_iter().find_map(|test| test.summary);
        let mut exception = uncaught.or(caught.failure).or(reported).or(last.handled);
        match &mut exception {
            Some(exception) => exception.related.extend(caught.of_thread),
            None => exception = caught.of_thread,
        }
        Ok(Exit { exception, call, note: caught.note })
    }
}
