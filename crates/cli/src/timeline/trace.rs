//! The three kinds of trace that have a timeline: a program, an MPI job, and the library level.

use crate::exit::{ExitWith, OWN_FAILURE};
use crate::mpi::replay::{JobReplay, JobReplayOptions, Product};
use crate::progress::ReplayBar;
use crate::{detector, embedded, message, mpi, output};
use anyhow::{Result, bail};
use relive_analyses::timeline::{collect_events, logged_replay};
use relive_dump::describe;
use relive_library_session::{LibraryTrace, Replay, Verdict};
use relive_mpi::kind::Kind as ReplayKind;
use relive_session::replay::{Allow, Ending, ReplayError, Replayer};
use relive_store::event_log::EventLogs;
use relive_tape::header::{self, Kind};
use relive_timeline::source::{self, Run};
use relive_timeline::{BuildError, EVENTS_MAX};
use relive_trace::job;
use relive_trace::library::is_library;
use relive_trace::manifest::Text;
use std::io::ErrorKind;
use std::path::Path;

pub(super) enum Trace {
    Program(Box<Replayer>),
    Job(Box<JobReplay>, Vec<Replayer>),
    Library(LibraryTrace),
}

/// How the replay for an event log has ended.
pub(super) enum Collected {
    /// At the end of the recording.
    Whole,
    Diverged(String),
    Interrupted(i32),
}

fn title(command: &[Text]) -> String {
    output::command(command.iter().map(|word| word.0.as_os_str()))
}

impl Trace {
    pub(super) fn open(folder: &Path, allow: Allow) -> Result<Self> {
        if is_library(folder) {
            return Ok(Self::Library(LibraryTrace::open(folder)?));
        }
        if !job::is_job(folder) {
            return Ok(Self::Program(Box::new(crate::open::replayer(folder, allow)?)));
        }
        let job = JobReplay::open(folder, JobReplayOptions { allow, quiet: false, verbose: false })?;
        let (size, is_derived) = (job.trace.size(), uses_derived_ranks(&job));
        if is_derived {
            job.derive(&(0..size).collect::<Vec<_>>())?;
        }
        let open = |rank| {
            let folder = if is_derived { job.self_contained(rank)? } else { job.trace.rank_folder(rank)? };
            Ok(Replayer::open(&folder, &embedded::runtime()?, allow)?)
        };
        let ranks = (0..size).map(open).collect::<Result<_>>()?;
        Ok(Self::Job(Box::new(job), ranks))
    }

    fn replayers(&self) -> &[Replayer] {
        match self {
            Self::Program(replayer) => std::slice::from_ref(replayer),
            Self::Job(_, ranks) => ranks,
            Self::Library(_) => &[],
        }
    }

    /// Refuses a trace that cannot have a timeline, before anything is replayed.
    pub(super) fn check(&self) -> Result<()> {
        match self {
            Self::Program(replayer) if replayer.recording().manifest.mpi.is_some() => {
                bail!("it is one rank of an MPI job; name the job's folder")
            }
            Self::Library(trace) => Ok(trace.check_processors()?),
            _ if self.replayers().iter().map(|it| it.recording().events()).sum::<u64>() > EVENTS_MAX as u64 => {
                Err(BuildError::TooLarge.into())
            }
            _ => Ok(()),
        }
    }

    /// Refuses a replay that would run the program for real, unless the user has allowed that. Then it says so.
    pub(super) fn announce(&self, allow: Allow) -> Result<()> {
        let folder = match self {
            // A job names its files when it starts.
            Self::Job(job, _) => return job.check_consent(),
            Self::Program(_) if self.has_inputs() => return Ok(()),
            Self::Program(replayer) => replayer.folder(),
            Self::Library(trace) => trace.folder(),
        };
        if !allow.run_again {
            bail!(ReplayError::WouldRunAgain(folder.to_owned()));
        }
        message::say(message::RUNS_AGAIN);
        Ok(())
    }

    /// Whether a replay takes its inputs from the trace, and so has no effect outside.
    fn has_inputs(&self) -> bool {
        self.replayers().first().is_some_and(|it| it.recording().manifest.environment_recorded)
    }

    /// Changes if the recording does, as one that is still running may. A log that was collected without checks is
    /// no answer for a command that wants them.
    pub(super) fn digest(&self, allow: Allow) -> u128 {
        let digest: u128 = match self {
            Self::Library(trace) => trace.tapes().iter().map(|tape| u128::from(tape.header.events) + (1 << 64)).sum(),
            _ => self.replayers().iter().fold(0, |all, it| all.rotate_left(1) ^ it.recording().digest()),
        };
        if allow.other_data { !digest } else { digest }
    }

    /// Replays the trace into `logs`.
    pub(super) fn collect(&mut self, logs: &mut EventLogs, allow: Allow, quiet: bool) -> Result<Collected> {
        match self {
            Self::Program(replayer) => collect_one(replayer, logs, quiet),
            Self::Job(job, ranks) if job.trace.is_self_contained() || uses_derived_ranks(job) => {
                let mut collected = Collected::Whole;
                for rank in ranks {
                    match collect_one(rank, logs, quiet)? {
                        Collected::Whole => {}
                        interrupted @ Collected::Interrupted(_) => return Ok(interrupted),
                        diverged @ Collected::Diverged(_) => collected = diverged,
                    }
                }
                Ok(collected)
            }
            Self::Job(job, _) => collect_job(job, logs),
            Self::Library(trace) => {
                assert!(allow.run_again, "the replay has been announced");
                let runtime = embedded::library_level_runtime()?;
                let replay = Replay {
                    trace,
                    parts: trace.select(None)?,
                    runtime: &runtime,
                    idle_timeout: None,
                    allows_other_data: allow.other_data,
                    checks_output: !allow.other_data,
                };
                Ok(match replay.collect_events(logs)? {
                    Verdict::AsRecorded => Collected::Whole,
                    Verdict::RecordingEnds(why) => {
                        logs.ends_early = Some(why);
                        Collected::Whole
                    }
                    Verdict::Interrupted(signal) => Collected::Interrupted(signal),
                    Verdict::Diverged(divergence) => Collected::Diverged(divergence.headline),
                })
            }
        }
    }

    /// Reads `logs`. `diverged` says why they end before the recording does. With `races`, data races are marked.
    pub(super) fn run(
        &self,
        logs: &EventLogs,
        diverged: Option<&str>,
        races: Option<&detector::Settings<'_>>,
    ) -> Result<Run> {
        let mut run = Run { is_cut_short: diverged.is_some(), ..Run::default() };
        run.partial.extend(diverged.map(|why| format!("the replay diverged: {why}")));
        run.partial.extend(logs.ends_early.iter().map(|why| format!("the recording ends early: {why}")));
        if let Self::Library(trace) = self {
            run.title = trace.parts().iter().map(|part| title(&part.command)).collect::<Vec<_>>().join("; ");
            run.replays.push(library_replay(trace, source::read_log(&logs.log(0))?));
        }
        for (rank, replayer) in self.replayers().iter().enumerate() {
            let races = match races {
                Some(settings) if self.has_inputs() => {
                    detector::saved_or_found(replayer.folder(), settings.allow, settings.quiet)?
                }
                _ => None,
            };
            match logged_replay(replayer, logs, races.as_ref()) {
                // The rank has run on a host that does not share the trace's folder.
                Err(error)
                    if error.kind() == ErrorKind::NotFound && matches!(self, Self::Job(..)) && !logs.is_kept() =>
                {
                    run.partial.push(format!("rank {rank} has left no event log on this host"));
                    run.is_cut_short = true;
                }
                replay => run.replays.push(replay?),
            }
        }
        if self.replayers().iter().any(|replayer| replayer.recording().is_serial()) {
            run.notes.push("the serial level runs translated code, which takes longer than native code".to_owned());
        }
        run.ranks = self.replayers().len() as u32;
        self.replayers().first().into_iter().for_each(|first| run.title = title(&first.recording().manifest.command));
        Ok(run)
    }
}

/// Whether the job runs on the real library, although its trace has the inputs. That logs no events.
fn uses_derived_ranks(job: &JobReplay) -> bool {
    job.kind == ReplayKind::OnLibrary && job.trace.has_inputs()
}

fn collect_one(replayer: &mut Replayer, logs: &mut EventLogs, quiet: bool) -> Result<Collected> {
    let _progress = ReplayBar::of(replayer, "replaying ", quiet)?;
    Ok(match collect_events(replayer, logs)? {
        Ending::RecordingEnds(outcome) => {
            logs.ends_early.get_or_insert(describe::why_it_ends(replayer.recording(), outcome));
            Collected::Whole
        }
        Ending::Diverged(report) => Collected::Diverged(report.headline),
        Ending::Interrupted(signal) => Collected::Interrupted(signal),
        Ending::AsRecorded(_) | Ending::SharesMemory { .. } | Ending::OutputClosed(_) => Collected::Whole,
    })
}

fn collect_job(job: &JobReplay, logs: &mut EventLogs) -> Result<Collected> {
    if mpi::job_may_have_hung(&job.trace) {
        logs.ends_early = Some("the job was ended from outside".to_owned());
    }
    let Err(error) = job.replay_for(Product::EventLogs(logs)) else {
        return Ok(Collected::Whole);
    };
    match error.downcast_ref::<ExitWith>() {
        // A rank has printed its report.
        Some(ExitWith { code: OWN_FAILURE, .. }) => Ok(Collected::Diverged("see the report of the rank".to_owned())),
        _ => Err(error),
    }
}

fn library_replay(trace: &LibraryTrace, log: source::Bytes) -> source::Replay {
    let mut replay = source::Replay { log, ..source::Replay::default() };
    let mut numbers = std::collections::BTreeMap::new();
    for tape in trace.of_kind(Kind::Process) {
        let process = source::Process {
            name: relive_dump::library::command_of(tape).unwrap_or_else(|| "a forked child".to_owned()),
            has_ended: tape.header.ending != header::Ending::Unknown,
            has_failed: matches!(tape.header.ending, header::Ending::Exited(1..)),
            ..source::Process::default()
        };
        let number = trace.process_number(tape) as u32;
        numbers.insert(tape.header.id, number);
        replay.processes.insert(number, process);
    }
    replay.add_logged_threads(|id| numbers.get(&id).copied());
    replay
}
