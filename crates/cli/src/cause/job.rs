//! Finds the cause of an MPI job's failure. A chain that ends at a receive goes on in the sender.

use super::{Cause, Doubt, Finding, Request, doubt_of, in_process};
use crate::exit::ExitWith;
use crate::mpi::replay::{JobReplay, JobReplayOptions};
use crate::timeline::blocked;
use crate::timeline::ranks::Ranks;
use anyhow::{Context, Result, bail};
use indicatif::ProgressBar;
use relive_processes::launch::supervise::Outcome;
use relive_store::failure::describe_process;
use relive_trace::recording::Recording;
use relive_why::{Chain, End, Explanation, Question, Received, Transfer, WhyError};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// A chain ends after this many messages.
const MESSAGES_MAX: usize = 16;

/// The rank in which the explanation starts.
pub(super) struct Start<'a> {
    ranks: &'a Ranks,
    rank: u32,
}

pub(super) fn find(folder: &Path, request: &Request<'_>) -> Result<Cause> {
    let how = JobReplayOptions { allow: request.allow, quiet: request.quiet, verbose: false };
    let ranks = &Ranks { job: JobReplay::open(&std::fs::canonicalize(folder)?, how)? };
    let failed = ranks.job.trace.failed_first().map(|(rank, _)| rank);
    let rank = request.rank.or(failed).unwrap_or(0);
    let recorded = ranks.job.trace.rank_folder(rank)?;
    let cause = if failed.is_some() || !request.is_about_failure() || request.process.is_some() {
        in_process(&ranks.folder(rank)?, request, Some(&Start { ranks, rank }))?
    } else {
        let mut process =
            describe_process(&Recording::open(&recorded)?, &recorded, 0).context("read the rank: it has no process")?;
        let mut finding = Finding::NoFailure { crashed: None };
        if ranks.job.trace.has_failed() {
            process.outcome.take_if(|outcome| *outcome == Outcome::Exited(0));
            finding = Finding::Hang(Box::new(blocked::report(ranks.job.trace.folder(), request.allow)?));
        }
        Cause {
            trace: recorded,
            process,
            has_others: false,
            rank: None,
            finding,
            left: None,
            doubts: Vec::new(),
            allow: request.allow,
        }
    };
    Ok(Cause { trace: folder.to_owned(), rank: Some(rank), ..cause })
}

impl Start<'_> {
    /// How the rank has ended, if it has called `MPI_Abort`.
    pub(super) fn abort(&self) -> Option<Outcome> {
        let (_, calls) = self.ranks.job.trace.failed_first().filter(|&(rank, _)| rank == self.rank)?;
        calls.abort.map(|(code, _)| Outcome::Exited(code & 0xFF))
    }

    /// The thread and the function of the MPI call in which the rank has failed. Of several calls none is known to be that.
    pub(super) fn failed_call(&self) -> Option<(String, u32)> {
        if self.ranks.job.trace.failed_in_call() != Some(self.rank) {
            return None;
        }
        // A derived trace has no log of the calls.
        let recording = Recording::open(&self.ranks.job.trace.rank_folder(self.rank).ok()?).ok()?;
        let mut calls = recording.threads().filter_map(|thread| {
            let head = thread.mpi.as_ref()?.head;
            head.is_inside_call().then(|| (recording.name(thread.index), head.started.function))
        });
        let first = calls.next()?;
        calls.next().is_none().then_some(first)
    }

    /// Checks the other ranks through which the chains have passed.
    pub(super) fn doubts_of_senders(&self, explanation: &Explanation, request: &Request<'_>) -> Result<Vec<Doubt>> {
        let links = explanation.chains.iter().flat_map(|chain| &chain.links);
        let senders: BTreeSet<u32> =
            links.filter_map(|link| link.site.rank).filter(|&rank| rank != self.rank).collect();
        senders
            .into_iter()
            .filter_map(|rank| self.ranks.open(rank).and_then(|it| doubt_of(&it, request)).transpose())
            .collect()
    }

    /// Extends the chains of `explanation`. Only an interruption is an error; any other one becomes a note.
    pub(super) fn cross_ranks(
        &self,
        explanation: &mut Explanation,
        question: &Question<'_>,
        bar: &ProgressBar,
    ) -> Result<(), WhyError> {
        for chain in &mut explanation.chains {
            for count in 0.. {
                let Some(received) = chain.received.take() else { break };
                if count == MESSAGES_MAX
                    || question.deadline.is_some_and(|deadline| std::time::Instant::now() >= deadline)
                {
                    chain.end = End::Limit;
                    break;
                }
                let crossed = self.cross(chain, &received, question, bar, &mut explanation.notes);
                let Err(error) = crossed else { continue };
                match (error.downcast_ref(), error.downcast_ref()) {
                    (Some(&WhyError::Interrupted(signal)), _) => return Err(WhyError::Interrupted(signal)),
                    (_, Some(&ExitWith { code: code @ 129.., .. })) => {
                        return Err(WhyError::Interrupted((code - 128).into()));
                    }
                    (_, Some(_)) => {
                        explanation.notes.push("the sender could not be replayed; see the report above".to_owned());
                    }
                    _ => explanation.notes.push(format!("the value was not followed into its sender: {error:#}")),
                }
            }
        }
        Ok(())
    }

    /// Adds the links of one sender to `chain`, whose last link has `received` the value.
    fn cross(
        &self,
        chain: &mut Chain,
        received: &Received,
        question: &Question<'_>,
        bar: &ProgressBar,
        notes: &mut Vec<String>,
    ) -> Result<()> {
        let last = chain.links.last_mut().expect("a link has received the value");
        let rank = last.site.rank.expect("the process is a rank");
        let own = self.ranks.messages_of(&[rank])?;
        let Some(call) = (0..own.calls.len()).find(|&index| received.is_written_by(&own, index, rank)) else {
            return Ok(());
        };
        last.mpi_function = Some(own.calls[call].name);
        chain.end = End::Message;
        let manifest = &self.ranks.job.trace.manifests()[rank as usize];
        if manifest.environment_recorded && manifest.quirks().lacks_mpi_buffers {
            bail!("an earlier release has recorded this trace without its datatypes; record it again");
        }
        let mut buffers = BTreeMap::from([(rank, self.ranks.buffers(rank)?)]);
        let Some(origin) = received.origin(&own, rank, &buffers[&rank]) else { return Ok(()) };
        let mut ranks: Vec<u32> =
            origin.sources.iter().map(|source| source.rank).filter(|&other| other != rank).collect();
        ranks.push(rank);
        let messages = bar.suspend(|| self.ranks.messages_of(&ranks))?;
        for &other in &ranks[..ranks.len() - 1] {
            buffers.insert(other, self.ranks.buffers(other)?);
        }
        let origin =
            &received.origin(&messages, rank, &buffers[&rank]).context("the ranks do not agree on the operation")?;
        let open = &|rank| self.ranks.open(rank);
        notes.extend(
            Transfer { received, origin, messages: &messages, buffers: &buffers, open }.extend(chain, question)?,
        );
        Ok(())
    }
}
