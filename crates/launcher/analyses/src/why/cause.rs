//! The whole answer of `relive why`, and the commands that it suggests.

use super::{Explanation, Operand, Site};
use relive_processes::shell;
use relive_session::replay::Allow;
use relive_store::failure::FailedProcess;
use relive_timeline::locks::Report;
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
    /// What the user has allowed, so that those commands need it too.
    pub allow: Allow,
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
    pub(super) fn debug_command(&self) -> String {
        match self.rank {
            Some(_) if !self.has_others || self.crosses_ranks() => self.command_with(&["replay", "--gdb"], &[]),
            _ => self.command(&["replay", "--gdb"]),
        }
    }

    pub(super) fn crosses_ranks(&self) -> bool {
        let Finding::Explained(explanation) = &self.finding else { return false };
        explanation.chains.iter().flat_map(|chain| &chain.links).any(|link| link.site.rank != explanation.site.rank)
    }

    /// A command of relive with `words`, for this trace and process.
    pub(super) fn command(&self, words: &[&str]) -> String {
        let number = self.process.number.to_string();
        let process: &[&str] = if self.has_others { &["--process", &number] } else { &[] };
        let rank = self.rank.map(|rank| format!("--rank={rank}"));
        self.command_with(words, &[process, rank.as_deref().as_slice()].concat())
    }

    /// The command that follows an `operand` of the computation at `site`.
    pub(super) fn operand_command(&self, site: &Site, operand: &Operand) -> String {
        let mut words = vec!["why", "--at", &site.position, "--value", &operand.selector];
        words.extend(self.allow.processor.then_some("--allow-processor"));
        words.extend(self.allow.other_data.then_some("--allow-other-data"));
        self.command_at(site, &words)
    }

    /// A command of relive with `words`, for the process and rank of `site`.
    pub(super) fn command_at(&self, site: &Site, words: &[&str]) -> String {
        let number = site.process.to_string();
        let process: &[&str] = if self.has_others || site.process != 0 { &["--process", &number] } else { &[] };
        let rank = self.rank.and(site.rank).map(|rank| format!("--rank={rank}"));
        self.command_with(words, &[process, rank.as_deref().as_slice()].concat())
    }

    pub(super) fn command_with(&self, words: &[&str], process: &[&str]) -> String {
        let is_like_option = self.trace.as_os_str().as_encoded_bytes().starts_with(b"-");
        let trace = if is_like_option { Path::new(".").join(&self.trace) } else { self.trace.clone() };
        shell::command(["relive"].iter().chain(words).chain(process).map(OsStr::new).chain([trace.as_os_str()]))
    }
}
