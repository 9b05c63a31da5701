//! Finds the cause of a trace's failure, for `relive why` and `relive hunt --why`. It shows a progress bar, and leaves
//! the printing of the result to its caller.

mod job;

use crate::detector;
use crate::exit::{self, ExitWith};
use crate::fidelity::{self, Check};
use crate::timeline::blocked;
use anyhow::{Context, Result, bail};
use indicatif::{ProgressBar, ProgressStyle};
use relive_checkpoints::arguments::arguments_of;
use relive_dump::describe;
use relive_processes::launch::supervise::Outcome;
use relive_session::replay::{Allow, Replayer};
use relive_store::chosen_process;
use relive_store::failure::{FailedProcess, crashed_process, describe_process, failed_process};
use relive_timeline::locks::Report;
use relive_trace::control::debugger::Moment;
use relive_trace::layout::fatal::is_crash_signal;
use relive_trace::layout::stop;
use relive_trace::manifest::SavedFor;
use relive_trace::recording::{End, Recording};
use relive_why::{self as why, Explanation, Progress, Question, WhyError};
pub(crate) use relive_why::{Cause, Detail, Doubt, Finding, json};
use std::path::Path;

/// What to explain, and how.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Request<'a> {
    /// The process, in place of the one in which the failure began.
    pub(crate) process: Option<&'a str>,
    /// The rank of a job, in place of the one that failed first.
    pub(crate) rank: Option<u32>,
    /// The variable or address to follow.
    pub(crate) value: Option<&'a str>,
    /// The moment to start from, in place of the failure.
    pub(crate) at: Option<Moment>,
    pub(crate) allow: Allow,
    /// No chain is followed beyond this time.
    pub(crate) deadline: Option<std::time::Instant>,
    pub(crate) check: Check,
    /// Show no progress bar.
    pub(crate) quiet: bool,
}

impl Request<'_> {
    fn is_about_failure(&self) -> bool {
        self.value.is_none() && self.at.is_none()
    }
}

/// Explains the failure of the trace in `folder`.
pub(crate) fn find(folder: &Path, request: &Request<'_>) -> Result<Cause> {
    if relive_trace::job::is_job(folder) { job::find(folder, request) } else { in_process(folder, request, None) }
}

/// Like [`find`], for the trace of one program or of one of the ranks of a `job`.
fn in_process(folder: &Path, request: &Request<'_>, job: Option<&job::Start<'_>>) -> Result<Cause> {
    let subject = if request.at.is_some() { "position" } else { "failure" };
    let fail = || format!("explain the {subject} in {}", folder.display());
    let canonical = std::fs::canonicalize(folder).with_context(fail)?;
    let replayer = crate::open::replayer(&canonical, request.allow)?;
    let recording = replayer.recording();
    let has_others = recording.process_count() > 1;
    let chosen = request.process.map(|choice| chosen_process::resolve(choice, recording, &canonical)).transpose()?;
    let number = chosen.or_else(|| Some(failed_process(recording, &canonical)?.number)).unwrap_or(0);
    let missing = || format!("it has no process {number}; `relive ps` lists them");
    let mut process = describe_process(recording, &canonical, number).with_context(missing).with_context(fail)?;
    // The launcher may have killed the recorder of a rank that has aborted.
    process.outcome = job.and_then(job::Start::abort).or(process.outcome);
    let has_ended_itself = match process.outcome {
        _ if job.is_some() => true,
        Some(Outcome::Killed(signal)) => is_crash_signal(signal.cast_unsigned()),
        outcome => outcome.is_some(),
    };
    let early_end = recording.ends_early().then(|| early_end(recording));
    let has_threads = recording.process(number).is_some_and(|process| process.threads.len() > 1);
    let is_worth_a_look = has_threads && job.is_none() && !blocked::is_long(recording);
    let (mut left, mut doubts) = (None, Vec::new());
    let finding = if request.is_about_failure() && process.outcome == Some(Outcome::Exited(0)) {
        Finding::NoFailure { crashed: crashed_process(recording, &canonical) }
    } else if request.is_about_failure() && !has_ended_itself {
        crate::missing::report_dropped(folder, "is unknown, such as where a lock was taken");
        let report = blocked::report(&canonical, request.allow)?;
        // Where the threads were when the recording stopped says nothing about a later hang.
        if let (Some(why), false) = (early_end, report.has_deadlock()) {
            bail!("{}: {why}", fail());
        }
        if let Some(deadlocked) = report.deadlocked_process()
            && request.process.is_none()
        {
            process = describe_process(recording, &canonical, deadlocked).unwrap_or(process);
        }
        let kind = unfinished(recording, &canonical, &process, &report);
        if process.arguments.is_none() {
            process.arguments = arguments_of(replayer, process.number).ok();
        }
        kind(Box::new(report))
    } else {
        doubts.extend(doubt_of(&replayer, request)?);
        let explained = explain(replayer, &process, request, job)?;
        if let Err(WhyError::NotRepeated { how, .. }) = &explained
            && let Some(why) =
                early_end.or_else(|| Some(format!("the replay diverged: {how}; {}", doubts.first()?.because)))
        {
            bail!("{}: {why}", fail());
        }
        let mut explanation = explained.with_context(fail)?;
        process.arguments = process.arguments.or(explanation.arguments.take());
        add_races(&mut explanation, &canonical, request);
        doubts.extend(job.map_or(Ok(Vec::new()), |job| job.doubts_of_senders(&explanation, request))?);
        match waits_behind(&explanation, is_worth_a_look, &canonical, request)? {
            Some(report) if is_by_runtime(&explanation) && report.has_deadlock() => Finding::Hang(Box::new(report)),
            report => {
                left = report.filter(|report| report.has_left_waiters(number));
                Finding::Explained(Box::new(explanation))
            }
        }
    };
    Ok(Cause { trace: folder.to_owned(), process, has_others, rank: None, finding, left, doubts, allow: request.allow })
}

/// Why the values of the trace may differ from the recording, if they may.
fn doubt_of(replayer: &Replayer, request: &Request<'_>) -> Result<Option<Doubt>> {
    let rank = replayer.recording().manifest.mpi.as_ref().map(|it| it.rank);
    Ok(fidelity::doubt(replayer, request.check, request.quiet)?.map(|because| Doubt { rank, because }))
}

/// Marks the links that race, if that takes little time.
fn add_races(explanation: &mut Explanation, folder: &Path, request: &Request<'_>) {
    if request.deadline.is_none() && why::may_race(explanation) {
        let report = detector::quick_report(folder, &detector::Settings::allowing(request.allow, request.quiet));
        why::mark_races(explanation, report.as_ref());
    }
}

/// The kind of finding for a `process` that has not ended by itself.
fn unfinished(
    recording: &Recording,
    folder: &Path,
    process: &FailedProcess,
    report: &Report,
) -> fn(Box<Report>) -> Finding {
    if report.has_deadlock() || report.is_cut_short() {
        return Finding::Hang;
    }
    match recording.manifest.saved_for {
        Some(SavedFor::Crash) if crashed_process(recording, folder).is_none() => Finding::HandledCrash,
        Some(SavedFor::Crash | SavedFor::Request) if process.outcome.is_none() => Finding::StillRunning,
        _ => Finding::Hang,
    }
}

/// Follows the failure of `process` under a progress bar. The outer error is an interruption.
fn explain(
    replayer: Replayer,
    process: &FailedProcess,
    request: &Request<'_>,
    job: Option<&job::Start<'_>>,
) -> Result<Result<Explanation, WhyError>> {
    let bar = if request.quiet { ProgressBar::hidden() } else { ProgressBar::new(1) };
    let style = ProgressStyle::with_template("{msg} {wide_bar} {elapsed}");
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    let progress = |progress| show(&bar, progress);
    let aborts_job = job.and_then(job::Start::abort).is_some();
    let failed_call = job.and_then(job::Start::failed_call);
    let failed_call = failed_call.as_ref().map(|(thread, function)| (thread.as_str(), *function));
    let Request { value, at, deadline, .. } = *request;
    let question = Question { process, aborts_job, failed_call, value, at, deadline, progress: &progress };
    let mut explained = why::explain(replayer, &question);
    if let (Ok(explanation), Some(job)) = (&mut explained, job)
        && let Err(interrupted) = job.cross_ranks(explanation, &question, &bar)
    {
        explained = Err(interrupted);
    }
    bar.finish_and_clear();
    if let Err(WhyError::Interrupted(signal)) = explained {
        return Err(ExitWith { code: exit::of_signal(signal), message: String::new() }.into());
    }
    Ok(explained)
}

/// Go's runtime ends a program whose goroutines are all asleep, and `go test` one that takes too long.
fn is_by_runtime(explanation: &Explanation) -> bool {
    explanation.failure == why::Failure::Panic && explanation.site.place.is_standard
}

/// The waits at the end of the trace, if the failure may be that of a test which has given up waiting.
fn waits_behind(
    explanation: &Explanation,
    is_worth_a_look: bool,
    folder: &Path,
    request: &Request<'_>,
) -> Result<Option<Report>> {
    if !request.is_about_failure() {
        return Ok(None);
    }
    if is_by_runtime(explanation) {
        return blocked::report(folder, request.allow).map(Some);
    }
    let may_give_up =
        matches!(explanation.failure, why::Failure::Exit | why::Failure::FailedTest | why::Failure::Panic);
    let has_time = request.deadline.is_none_or(|deadline| std::time::Instant::now() < deadline);
    // The explanation stands without this addition.
    Ok(if is_worth_a_look && may_give_up && has_time { blocked::report(folder, request.allow).ok() } else { None })
}

/// Says why a recording that stopped early lacks the failure, and what to do.
fn early_end(recording: &Recording) -> String {
    let has_limit = recording.processes().any(|it| matches!(it.end, End::Stopped { reason: stop::LIMIT, .. }));
    let advice = if has_limit {
        "record again with a larger --max-size or --duration"
    } else {
        "remove that cause, and record again"
    };
    format!("the recording ends before the program did: {}; {advice}", describe::why_it_ends(recording, None))
}

fn show(bar: &ProgressBar, progress: Progress) {
    let (what, done, all) = match progress {
        Progress::Replaying(events, all) => ("replaying to the failure", events, all),
        Progress::Searching(clock, all) => ("searching backwards", all.saturating_sub(clock), all),
    };
    bar.set_message(what);
    crate::progress::advance(bar, done, all.max(1));
}
