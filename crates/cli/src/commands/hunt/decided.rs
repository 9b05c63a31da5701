//! Prints the stalls of a hunt's failed run, and the report on a failure that the schedule does not decide.

use super::limit::Limit;
use super::report::PASSING;
use crate::{cause, embedded, message};
use anyhow::Result;
use relive_hunt::report::{Report, describe, describe_all};
use relive_hunt::{Decider, Made};
use relive_session::replay::{Allow, Replayer};
use relive_trace::stalls::Location;
use relive_why::{Scene, scene_at};
use serde_json::Value;
use std::path::Path;

/// Says what the hunt has done to its failed run, and returns that as JSON.
pub(super) fn mention(made: &[Made], is_explained: bool) -> Value {
    let phrases: Vec<String> = made.iter().map(describe).collect();
    if !phrases.is_empty() {
        let advice = if is_explained { "" } else { "; --why shows where, and whether the failure needs that" };
        message::say(format_args!("relive gave that run {}{advice}", describe_all(made)));
    }
    phrases.into()
}

/// Prints the report on the trace in `folder`, and returns it as JSON.
pub(super) fn show(decider: &Decider, folder: &Path, limit: Limit) -> Value {
    let replay_to = |location: &Location| -> Result<Scene> {
        let folder = std::fs::canonicalize(folder)?;
        Ok(scene_at(Replayer::open(&folder, &embedded::runtime()?, Allow::default())?, location)?)
    };
    let complain = |error: &anyhow::Error| message::say(format_args!("can't find a line: {error:#}"));
    let scene_at = &|location: &Location| limit.within(|| replay_to(location)).inspect_err(complain).ok();
    let mut value = Report { folder, scene_at, site_json: cause::json::site, on_line: message::say }.make(decider);
    value["passing_trace"] = folder.join(PASSING).to_string_lossy().into();
    value
}
