//! The whole answer of `relive why`, and the commands that it suggests.

use super::{Action, Chain, End, Explanation, Operand, Site};
use relive_checkpoints::operands::Slot;
use relive_processes::shell;
use relive_session::replay::Allow;
use relive_store::failure::FailedProcess;
use relive_timeline::locks::Report;
use schemars::JsonSchema;
use serde::Serialize;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

/// The answer. [`Cause::lines`] and [`Cause::json`] render it.
#[derive(Debug)]
pub struct Cause {
    /// The trace, as the commands in the answer name it.
    pub trace: PathBuf,
    /// The process that is explained.
    pub process: FailedProcess,
    /// The trace has other processes, so those commands need `--process`.
    pub has_others: bool,
    /// The rank of that process, if `trace` is a job.
    pub rank: Option<u32>,
    /// What has become of it.
    pub finding: Finding,
    /// The waits that the process has left behind, if it has failed by itself.
    pub left: Option<Report>,
    /// Why the values may differ from the recording, for each rank in which they may.
    pub doubts: Vec<Doubt>,
    /// What the user has allowed, so that those commands need it too.
    pub allow: Allow,
}

/// A reason why the values of a replay may not be those of the recording.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Doubt {
    /// The rank that it is about, in an MPI job.
    pub rank: Option<u32>,
    /// The reason, such as a data race.
    pub because: String,
}

/// What has become of a process.
#[derive(Debug)]
pub enum Finding {
    /// The process exited with status 0.
    NoFailure {
        /// Another process, which has crashed.
        crashed: Option<u32>,
    },
    /// The trace was saved while the process ran, and shows no deadlock.
    StillRunning(Box<Report>),
    /// The trace was saved because of a crash signal, but no process has died of one.
    HandledCrash(Box<Report>),
    /// It was ended from outside.
    Hang(Box<Report>),
    /// It has failed by itself, or the user has asked about a value or a position.
    Explained(Box<Explanation>),
}

impl Cause {
    /// Whether what happened at `site` may differ from the recording.
    pub(crate) fn may_differ(&self, site: &Site) -> bool {
        self.doubts.iter().any(|doubt| doubt.rank == site.rank)
    }

    pub(crate) fn debug_command(&self) -> String {
        match self.rank {
            Some(_) if !self.has_others || self.crosses_ranks() => self.command_with(&["replay", "--gdb"], &[]),
            _ => self.command(&["replay", "--gdb"]),
        }
    }

    pub(crate) fn crosses_ranks(&self) -> bool {
        let Finding::Explained(explanation) = &self.finding else { return false };
        explanation.chains.iter().flat_map(|chain| &chain.links).any(|link| link.site.rank != explanation.site.rank)
    }

    /// A command of relive with `words`, for this trace and process.
    pub(crate) fn command(&self, words: &[&str]) -> String {
        let number = self.process.number.to_string();
        let process: &[&str] = if self.has_others { &["--process", &number] } else { &[] };
        let rank = self.rank.map(|rank| format!("--rank={rank}"));
        self.command_with(words, &[process, rank.as_deref().as_slice()].concat())
    }

    /// The command that follows an `operand` of the computation at `site`.
    pub(crate) fn operand_command(&self, site: &Site, operand: &Operand) -> String {
        self.follow_command(site, Some(&operand.selector))
    }

    /// The command that goes on where `chain` was cut off.
    pub(crate) fn command_after(&self, chain: &Chain) -> Option<String> {
        let last = chain.links.last().filter(|_| chain.end == End::Limit)?;
        if let Some(computation) = &last.computation {
            return Some(self.operand_command(&last.site, &computation.operands[computation.followed?.0]));
        }
        if matches!(last.action, Action::Stored | Action::Tested) {
            return Some(self.follow_command(&last.site, None));
        }
        // A later read of the memory sees what a call has written.
        let read = chain.links.iter().rfind(|it| it.address.is_some() && it.action != Action::Received)?;
        let is_float = read.value.as_ref().is_some_and(|it| it.parse::<f64>().is_ok() && it.parse::<i128>().is_err());
        let selector = super::value::selector(Slot::memory(read.address?, read.size), is_float);
        Some(self.follow_command(&read.site, Some(&selector)))
    }

    pub(crate) fn follow_command(&self, site: &Site, selector: Option<&str>) -> String {
        let mut words = vec!["why", "--at", &site.position];
        words.extend(selector.into_iter().flat_map(|it| ["--value", it]));
        words.extend(self.allow.processor.then_some("--allow-processor"));
        words.extend(self.allow.run_again.then_some("--run-again"));
        words.extend(self.allow.unconfined.then_some("--allow-unconfined"));
        words.extend(self.allow.other_data.then_some("--allow-other-data"));
        self.command_at(site, &words)
    }

    /// A command of relive with `words`, for the process and rank of `site`.
    pub(crate) fn command_at(&self, site: &Site, words: &[&str]) -> String {
        let number = site.process.to_string();
        let process: &[&str] = if self.has_others || site.process != 0 { &["--process", &number] } else { &[] };
        let rank = self.rank.and(site.rank).map(|rank| format!("--rank={rank}"));
        self.command_with(words, &[process, rank.as_deref().as_slice()].concat())
    }

    pub(crate) fn command_with(&self, words: &[&str], process: &[&str]) -> String {
        let is_like_option = self.trace.as_os_str().as_encoded_bytes().starts_with(b"-");
        let trace = if is_like_option { Path::new(".").join(&self.trace) } else { self.trace.clone() };
        shell::command(["relive"].iter().chain(words).chain(process).map(OsStr::new).chain([trace.as_os_str()]))
    }
}
