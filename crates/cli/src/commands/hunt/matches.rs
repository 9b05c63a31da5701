//! `relive hunt --why` for an MPI job: names the match or the completion that decides the failure.

use super::report::{PASSING, allow_for};
use crate::message;
use crate::mpi::replay::{JobReplay, JobReplayOptions};
use crate::timeline::ranks::Ranks;
use anyhow::Result;
use relive_hunt::Catch;
use relive_hunt::choices::{Decision, decide};
use relive_hunt::report::Verdict;
use relive_json::hunt::why::{self, ChoiceKind, Details, MpiCall, Why};
use relive_timeline::frame_json;
use relive_timeline::messages::{Choice, Chosen, Messages};
use std::fs;
use std::path::Path;
use std::time::Instant;

fn messages_of(trace: &Path) -> Result<Messages> {
    let folder = fs::canonicalize(trace)?;
    let allow = allow_for(&folder);
    Ranks { job: JobReplay::open(&folder, JobReplayOptions { allow, quiet: true, verbose: false })? }.messages()
}

fn call_json(messages: &Messages, index: usize) -> MpiCall {
    let call = &messages.calls[index];
    MpiCall { rank: call.rank, function: format!("MPI_{}", call.name), place: messages.place(index).map(frame_json) }
}

/// Prints what one run has chosen, and returns it as JSON.
fn show_side(title: &str, messages: &Messages, choice: &Choice) -> why::Chosen {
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
    why::Chosen { value: choice.value, send: send.map(|call| call_json(messages, call)) }
}

/// The kind of a choice, and its word.
fn kind(choice: &Choice) -> (ChoiceKind, &'static str) {
    match choice.chosen {
        Chosen::Match(_) => (ChoiceKind::Match, "match"),
        Chosen::Completion(_) => (ChoiceKind::Completion, "completion"),
    }
}

/// Makes the trials, prints their result, and returns it as JSON. `on_end` is called between the two.
pub(super) fn explain(catch: Catch<'_>, deadline: Option<Instant>, on_end: &dyn Fn()) -> Result<Why> {
    let failing = messages_of(&catch.found.trace)?;
    let (decision, passing) = decide(catch, &failing, deadline, &|trace| messages_of(trace).ok())?;
    on_end();
    let (verdict, sentence) = match &decision {
        Decision::Choice(choice, _) => {
            let (rank, call) = (failing.calls[choice.call].rank, failing.describe(choice.call));
            (Verdict::DependsOnChoice, &*format!("one {} decides the failure: rank {rank}, {call}", kind(choice).1))
        }
        Decision::NoChoice => (
            Verdict::NoChoice,
            "a run with the same matches passed, so timing, buffering or threads decide the failure",
        ),
        Decision::AlwaysFails => {
            (Verdict::AlwaysFails, "no other run passed, so the failure may not depend on a match")
        }
        Decision::DoesNotRepeat => {
            (Verdict::DoesNotRepeat, "the job does not repeat with its matches, so the decisive one is unknown")
        }
        Decision::OutOfTime => (Verdict::OutOfTime, "the search for the decisive match ran out of time or runs"),
        Decision::Interrupted => (Verdict::Interrupted, "the search for the decisive match was interrupted"),
    };
    message::say(sentence);
    let mut report = Why::new(verdict, Details::Job { choice: None });
    let Some(passing) = passing else { return Ok(report) };
    fs::rename(passing.trace(), catch.found.trace.join(PASSING))?;
    if let Decision::Choice(choice, other) = &decision {
        let choice = why::Choice {
            kind: kind(choice).0,
            call: call_json(&failing, choice.call),
            failing: show_side("failing", &failing, choice),
            passing: show_side("passing", &passing.messages, other),
        };
        report.details = Details::Job { choice: Some(Box::new(choice)) };
    }
    Ok(report)
}
