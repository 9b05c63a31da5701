//! Gets the timeline of a trace for `locks`, `export`, `view` and `critical-path`, and the deadlock report of `replay`.
//!
//! The event logs come from the trace's folder if an earlier command has kept them there, and otherwise from a replay.

pub(crate) mod blocked;
pub(crate) mod file;
pub(crate) mod ranks;
mod trace;

use crate::exit::{self, ExitWith, OWN_FAILURE};
use crate::flags::Permissions;
use crate::{detector, message, open};
use anyhow::{Context, Result};
use clap::Args;
use relive_session::replay::Allow;
use relive_store::event_log::EventLogs;
use relive_timeline::{BuildError, Scales, Schedule, Timeline};
use std::path::{Path, PathBuf};
use trace::{Collected, Trace};

/// The arguments that all these commands have.
#[derive(Debug, Default, Args)]
pub(crate) struct TimelineArgs {
    /// The trace: a folder, a packed trace, or a name in the trace folder [default: the latest]
    pub(crate) trace: Option<PathBuf>,
    /// Replay and measure again, even if the trace has an event log
    #[arg(long)]
    refresh: bool,
    /// Replay even if this CPU lacks features of the CPU that made the recording
    #[arg(long)]
    allow_processor: bool,
    #[command(flatten)]
    permissions: Permissions,
    /// Print only the result and errors
    #[arg(short, long)]
    quiet: bool,
}

/// The timeline of a trace.
pub(crate) struct Loaded {
    pub(crate) folder: PathBuf,
    pub(crate) timeline: Timeline,
    pub(crate) schedule: Schedule,
}

impl Loaded {
    /// The exit status of a command that has found nothing.
    pub(crate) fn status(&self) -> u8 {
        if self.timeline.is_cut_short() { OWN_FAILURE } else { 0 }
    }
}

impl TimelineArgs {
    fn allow(&self) -> Allow {
        self.permissions.allow(self.allow_processor)
    }

    /// Loads the timeline. `marks_races` runs the race detector unless the trace has its results.
    pub(crate) fn load(&self, marks_races: bool) -> Result<Loaded> {
        let folder = open::find_to_replay(self.trace.as_deref())?;
        crate::missing::report_dropped(&folder, "is unknown, such as where a lock was taken");
        let timeline = self.build(&folder, marks_races)?;
        Ok(Loaded { schedule: Schedule::new(&timeline, &Scales::default()), folder, timeline })
    }

    fn build(&self, folder: &Path, marks_races: bool) -> Result<Timeline> {
        let mut timeline = self.build_from_events(folder, marks_races)?;
        blocked::add_logical_threads(&mut timeline, folder, self.allow());
        Ok(timeline)
    }

    fn build_from_events(&self, folder: &Path, marks_races: bool) -> Result<Timeline> {
        let fail = || format!("build the timeline of {}", folder.display());
        let mut trace = Trace::open(folder, self.allow())?;
        trace.check().with_context(fail)?;
        let races = marks_races.then(|| detector::Settings::allowing(self.allow(), self.quiet));
        if let Some(logs) = EventLogs::kept(folder, trace.digest(self.allow()))
            && !self.refresh
        {
            log::debug!("using the event logs in {}", logs.folder().display());
            // Logs that are missing or damaged are only a cache, and are collected again.
            match trace.run(&logs, None, races.as_ref()).map(Timeline::build) {
                Ok(Err(BuildError::Damaged)) => {}
                Err(error) if error.is::<std::io::Error>() => {}
                built => return built?.with_context(fail),
            }
        }
        trace.announce(self.allow())?;
        if !self.quiet {
            message::say("replaying once to collect the events");
        }
        let mut logs = EventLogs::create(folder).with_context(fail)?;
        let diverged = match trace.collect(&mut logs, self.allow(), self.quiet)? {
            Collected::Whole => None,
            Collected::Diverged(why) => Some(why),
            Collected::Interrupted(signal) => {
                return Err(ExitWith { code: exit::of_signal(signal), message: String::new() }.into());
            }
        };
        let run = trace.run(&logs, diverged.as_deref(), races.as_ref()).with_context(fail)?;
        let timeline = Timeline::build(run).with_context(fail)?;
        if !timeline.is_cut_short() {
            logs.keep(folder, trace.digest(self.allow()));
        }
        Ok(timeline)
    }
}
