//! `hunt --again`: plans the runs that follow a [`Recipe`], and counts how often they reach its places.
//!
//! A plain run of the present build shows where those places are now. `docs/internals/hunt.md` has the method.

mod calibration;
mod code;
mod file;
mod holds;
mod stalls;
mod visits;

use crate::HuntOptions;
use crate::experiments::Experiment;
pub use calibration::{NoRecipe, make_recipe};
use file::{Aim, Place};
pub use file::{Rate, Recipe, RecipeError};
use holds::Holder;
use relive_processes::launch::Runtime;
use relive_processes::program::is_go_program;
use relive_processes::program_names::{Kind, without_hash};
use relive_session::replay::{Allow, Replayer};
use relive_store::failure::failed_process;
use relive_store::process_tree::{self, Member};
use relive_trace::recording::Recording;
use relive_trace::stalls::Visit;
use schemars::JsonSchema;
use serde::Serialize;
use stalls::Staller;
use std::fmt;
use std::path::Path;

/// What a hunt is aimed at.
#[derive(Clone, Copy, Debug)]
pub struct Again<'a> {
    /// The recipe.
    pub recipe: &'a Recipe,
    /// For the replays that find its places.
    pub runtime: &'a Runtime,
}

/// What has become of a place of the recipe.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Reach {
    /// Where it is now, or else where it was.
    pub place: String,
    /// The present build has it.
    pub exists: bool,
    /// The number of passing runs that were held up there.
    pub runs: u64,
    /// For a place without a line: how many of the visits that may be it have not been tried.
    pub untried: usize,
}

impl Reach {
    /// Whether the runs that have passed say something about this place.
    pub fn is_reached(&self) -> bool {
        self.runs > 0 && self.untried == 0
    }
}

impl fmt::Display for Reach {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { place, runs, untried, .. } = self;
        match runs {
            _ if !self.exists => write!(out, "the first run of this build did not get to {place}"),
            0 => write!(out, "no aimed run reached {place}"),
            _ if *untried > 0 => write!(out, "{untried} more calls may be {place}; allow more --runs to stall at each"),
            _ => write!(out, "{runs} of the aimed runs reached {place}"),
        }
    }
}

/// Describes `old`, which is at `new` now. Without that its line has changed, and all of its function stands for it.
fn moved(old: &Place, new: Option<&Place>) -> String {
    match (new, old.line) {
        (Some(new), Some(line)) if new.line != old.line => format!("{new} (was line {line})"),
        (Some(new), _) => new.to_string(),
        (None, Some(line)) => format!("{}, whose line {line} has changed", Place { line: None, ..old.clone() }),
        (None, None) => old.to_string(),
    }
}

/// A finished run.
#[derive(Clone, Copy)]
pub(crate) struct Run<'a> {
    pub(crate) trace: &'a Path,
    pub(crate) visits: &'a [Visit],
}

impl Run<'_> {
    fn members(self) -> Vec<Member> {
        Recording::open(self.trace).map_or_default(|it| process_tree::members(&it, self.trace))
    }

    /// Whether `process` runs a Go program.
    pub(crate) fn is_go(self, process: u32) -> bool {
        self.members().iter().any(|it| it.index == process && it.program.as_deref().is_some_and(is_go_program))
    }

    fn replayer(self, runtime: &Runtime) -> Option<Replayer> {
        Replayer::open(self.trace, runtime, Allow::default()).inspect_err(|error| log::debug!("{error}")).ok()
    }
}

fn program_of(member: &Member) -> String {
    without_hash(&member.name()).to_owned()
}

/// Plans the aimed runs for one kind of recipe.
pub(crate) trait Aimer: fmt::Debug {
    /// `None` if the present build has nothing to aim at.
    fn next(&mut self) -> Option<Experiment>;
    /// Learns from an aimed run that has passed.
    fn learn(&mut self, run: Run<'_>);
    /// Never empty.
    fn reach(&self) -> Vec<Reach>;
    /// A phrase for each hold among `visits`.
    fn holds_in(&self, _visits: &[Visit]) -> Vec<String> {
        Vec::new()
    }
}

impl Again<'_> {
    /// The compiler or the runner that has failed in `trace`, if the recipe's program has never started.
    pub(crate) fn failed_tool(self, trace: &Path) -> Option<String> {
        let recording = Recording::open(trace).ok()?;
        let members = process_tree::members(&recording, trace);
        let failed = failed_process(&recording, trace)?.number;
        let name = members.iter().find(|member| member.index == failed)?.name();
        let is_tool = Kind::Tool.includes(&name) || Kind::GoTool.includes(&name);
        (is_tool && members.iter().all(|member| program_of(member) != self.recipe.program)).then_some(name)
    }

    /// Finds the recipe's places in a `plain` run.
    pub(crate) fn aimer(self, plain: Run<'_>, options: &HuntOptions<'_>) -> Box<dyn Aimer> {
        let program = &self.recipe.program;
        match &self.recipe.aim {
            Aim::Holds(holds) => {
                let code = code::find(plain, self.runtime, program, &holds.places);
                Box::new(Holder::new(holds.clone(), code, options.seed))
            }
            Aim::Stall(stall) => Box::new(Staller::new(stall.clone(), plain, self, options)),
        }
    }
}
