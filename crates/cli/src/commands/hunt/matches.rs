//! `relive hunt --why` for an MPI job: names the match or the completion that decides the failure.

use super::explanation::show_cause;
use super::report::PASSING;
use crate::mpi::replay::JobReplayOptions;
use crate::timeline::ranks::Ranks;
use crate::{message, output};
use anyhow::Result;
use indicatif::ProgressStyle;
use relive_hunt::choices::{self, Decided, Decision, Question};
use relive_hunt::{Failure, Found, HuntOptions, Summary};
use relive_session::mpi::JobTrace;
use relive_timeline::frame_json;
use relive_timeline::messages::{Choice, Chosen, Messages};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::time::Instant;

pub(super) struct Attempt {
    failing: Messages,
    decided: Decided,
}

fn messages_of(trace: &Path) -> Result<Messages> {
    let how = JobReplayOptions { quiet: true, ..JobReplayOptions::default() };
    Ranks::new(JobTrace::open(&fs::canonicalize(trace)?)?, how).messages()
}

/// An error is only reported, because the hunt's own trace must not be lost.
pub(super) fn decide(
    options: &HuntOptions<'_>,
    found: &Found,
    summary: &Summary,
    deadline: Option<Instant>,
    quiet: bool,
) -> Option<Box<Attempt>> {
    let style = ProgressStyle::with_template("{spinner} trying other matches: {pos} runs");
    let bar = super::bar(None, quiet).with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));
    let decide = || -> Result<Box<Attempt>> {
        // The runs of a hunt read no standard input, and neither may their replays.
        rustix::stdio::dup2_stdin(fs::File::open("/dev/null")?)?;
        let failing = messages_of(&found.trace)?;
        let read = &|trace: &Path| messages_of(trace).ok();
        let decided = choices::decide(&Question {
            options,
            found,
            messages: &failing,
            summary,
            deadline,
            read,
            on_trial: &|| bar.inc(1),
        })?;
        if let Some(passing) = &decided.passing {
            fs::rename(&passing.trace, found.trace.join(PASSING))?;
        }
        Ok(Box::new(Attempt { failing, decided }))
    };
    let attempt = decide();
    bar.finish_and_clear();
    attempt.inspect_err(|error| message::say(format_args!("can't compare the matches: {error:#}"))).ok()
}

fn call_json(messages: &Messages, index: usize) -> Value {
    let call = &messages.calls[index];
    json!({ "rank": call.rank, "function": format!("MPI_{}", call.name), "place": messages.place(index).map(frame_json) })
}

/// Prints what one run has chosen, and returns it as JSON.
fn show_side(title: &str, messages: &Messages, choice: &Choice) -> Value {
    let send = choice.message.and_then(|index| messages.all[index].send).map(|side| side.started);
    let sent = send
        .map(|call| format!("the message that rank {} sent in {}", messages.calls[call].rank, messages.describe(call)));
    let what = match (choice.chosen, sent) {
        (Chosen::Match(_), Some(sent)) => format!("matched {sent}"),
        (Chosen::Match(_), None) => format!("matched source {}", choice.value),
        (Chosen::Completion(_), Some(sent)) => format!("completed request {}, with {sent}", choice.value),
        (Chosen::Completion(_), None) => format!("completed request {}", choice.value),
    };
    message::say(format_args!("  {title} run: it {what}"));
    json!({ "value": choice.value, "send": send.map(|call| call_json(messages, call)) })
}

fn kind(choice: &Choice) -> &'static str {
    if matches!(choice.chosen, Chosen::Match(_)) { "match" } else { "completion" }
}

impl Attempt {
    /// Prints the report on the trace in `folder`, and returns it as JSON.
    pub(super) fn show(&self, failure: Failure, folder: &Path, limit: super::limit::Limit, quiet: bool) -> Value {
        let Decided { decision, passing, runs } = &self.decided;
        let (verdict, sentence) = match decision {
            Decision::Choice(choice, _) => {
                let rank = self.failing.calls[choice.call].rank;
                (
                    "depends-on-choice",
                    &*format!(
                        "one {} decides the failure: rank {rank}, {}",
                        kind(choice),
                        self.failing.describe(choice.call)
                    ),
                )
            }
            Decision::NoChoice => {
                ("no-choice", "a run with the same matches passed, so timing, buffering or threads decide the failure")
            }
            Decision::AlwaysFails => ("always-fails", "no other run passed, so the failure may not depend on a match"),
            Decision::DoesNotRepeat => {
                ("does-not-repeat", "the job does not repeat with its matches, so the decisive one is unknown")
            }
            Decision::OutOfTime => ("out-of-time", "the search for the decisive match ran out of time or runs"),
            Decision::Interrupted => ("interrupted", "the search for the decisive match was interrupted"),
        };
        message::say(format_args!("{sentence} ({})", output::counted(*runs, "more run")));
        let mut report =
            json!({ "verdict": verdict, "runs": runs, "inputs": [], "schedule": null, "choice": null, "cause": null });
        if let (Decision::Choice(choice, other), Some(passing)) = (decision, passing) {
            report["choice"] = json!({
                "kind": kind(choice),
                "call": call_json(&self.failing, choice.call),
                "failing": show_side("failing", &self.failing, choice),
                "passing": show_side("passing", &passing.messages, other),
            });
        }
        if !matches!(decision, Decision::Interrupted) {
            report["cause"] = show_cause(failure, folder, limit, quiet);
        }
        if passing.is_some() {
            message::say(format_args!("the passing run: {}", output::command([folder.join(PASSING).as_os_str()])));
        }
        report
    }
}
