//! Chooses the guests of a stress test, and builds them.

use super::Options;
use crate::harness::build::Program;
use crate::harness::check::Mode;
use crate::harness::registry::{self, Guest};
use crate::harness::run::Ended;
use std::sync::OnceLock;

/// A compiled guest, with the modes and arguments that a seed chooses from.
pub(super) struct Subject {
    pub(super) guest: &'static Guest,
    pub(super) program: Program,
    pub(super) modes: Vec<Mode>,
    pub(super) lines: Vec<Line>,
}

/// A line of arguments, with the runs that only its first trial makes.
pub(super) struct Line {
    pub(super) text: &'static str,
    /// A native run without stops. The recordings of a guest that does not vary must match it.
    pub(super) native: OnceLock<Ended>,
    /// The run of `--learn` that precedes the recordings at the atomics level.
    pub(super) learnt: OnceLock<Ended>,
}

/// The guests that the options name and that have one of their modes.
pub(super) fn select(options: &Options) -> Result<Vec<Subject>, String> {
    let all = registry::guests();
    if let Some(name) = options.guests.iter().find(|name| !all.iter().any(|guest| guest.name == **name)) {
        return Err(format!("guests/registry.toml has no guest {name}"));
    }
    let is_named = |guest: &Guest| options.guests.is_empty() || options.guests.contains(&guest.name);
    let can_run = |guest: &Guest| guest.needs.iter().all(|path| path.exists()) && !modes_of(guest, options).is_empty();
    let guests: Vec<&Guest> = all.iter().filter(|guest| is_named(guest) && can_run(guest)).collect();
    if guests.is_empty() {
        return Err("no guest has one of these modes".to_owned());
    }
    let build = |part: &[&'static Guest]| part.iter().map(|guest| subject(guest, options)).collect::<Vec<_>>();
    std::thread::scope(|scope| {
        let parts = guests.chunks(guests.len().div_ceil(options.jobs()));
        let builders: Vec<_> = parts.map(|part| scope.spawn(move || build(part))).collect();
        builders.into_iter().flat_map(|builder| builder.join().expect("a build does not panic")).collect()
    })
}

fn modes_of(guest: &Guest, options: &Options) -> Vec<Mode> {
    options.modes().iter().copied().filter(|mode| mode.suits(guest)).collect()
}

fn subject(guest: &'static Guest, options: &Options) -> Result<Subject, String> {
    let line = |text: &'static String| Line { text, native: OnceLock::new(), learnt: OnceLock::new() };
    let lines = guest.stress_args.as_ref().unwrap_or(&guest.args).iter().map(line).collect();
    Ok(Subject { guest, program: guest.program()?, modes: modes_of(guest, options), lines })
}
