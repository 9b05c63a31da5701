//! One trial of the stress test: a recording, its replays, and the verdict on them.
//!
//! The checks are those of the guests' ordinary tests, in `crates/dev/testing/src/harness/check.rs`.

use super::Options;
use super::subject::{Line, Subject};
use crate::harness::check::{self, Case, Mode};
use crate::harness::registry::Promise;
use crate::harness::run::Ended;
use crate::harness::{Recording, Settings, Surroundings};
use crate::rng::Rng;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// One in so many recordings gets a second replay, which follows the order that the first has derived.
const SECOND_REPLAY_ONE_IN: usize = 3;
/// A command gets this many times its usual time limit, since it has only a share of a processor.
const SLOWDOWN: u32 = 3;
/// What `relive replay --verbose` prints when it starts again.
const RETRY: &str = "relive: retrying in strict timestamp order";

/// What a seed chooses for a guest.
pub(super) struct Trial<'a> {
    subject: &'a Subject,
    seed: u64,
    mode: Mode,
    line: &'a Line,
    replays: usize,
    stops_seed: u64,
}

/// How a trial has ended.
pub(super) enum Verdict {
    Passed,
    /// A replay reported a divergence that the registry allows.
    Tolerated,
    /// A replay matched the recording, but only when relive retried it in strict order.
    Retried,
    Failed {
        cause: String,
        /// Holds the trace and the output of each command.
        kept: PathBuf,
    },
}

/// A trial and its result.
pub(super) struct Finished {
    pub(super) guest: &'static str,
    pub(super) arguments: &'static str,
    pub(super) mode: Mode,
    pub(super) seed: u64,
    pub(super) replays: usize,
    pub(super) duration: Duration,
    pub(super) verdict: Verdict,
}

/// What the commands of a trial have left.
#[derive(Default)]
struct Evidence {
    recording: Option<Recording>,
    replays: Vec<Ended>,
}

impl<'a> Trial<'a> {
    pub(super) fn new(subject: &'a Subject, seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        // `--mode` changes only this choice, so a seed keeps its arguments and stops.
        let mode = *rng.choose(&subject.modes);
        let line = rng.choose(&subject.lines);
        let replays = if rng.below(SECOND_REPLAY_ONE_IN) == 0 { 2 } else { 1 };
        Self { subject, seed, mode, line, replays, stops_seed: rng.below(usize::MAX) as u64 }
    }

    /// Runs the trial in a new folder below `shared`.
    pub(super) fn run(&self, options: &Options, shared: &Path) -> io::Result<Finished> {
        let started = Instant::now();
        let folder = tempfile::tempdir_in(shared)?;
        let guest = self.subject.guest;
        let surroundings = Surroundings {
            relive: options.relive.clone(),
            folder: folder.path().to_owned(),
            cache: shared.to_owned(),
            stops_seed: if guest.sees_stops { None } else { Some(self.stops_seed) },
        };
        let mut settings = check::settings(guest, self.mode);
        settings.timeout *= SLOWDOWN;
        settings.surroundings = Some(surroundings);
        let mut evidence = Evidence::default();
        let outcome = self.check(&settings, &mut evidence);
        let replays = evidence.replays.len();
        let verdict = match outcome {
            Ok(verdict) => verdict,
            Err(cause) => Verdict::Failed { kept: self.keep(evidence, &cause, &options.scratch)?, cause },
        };
        let (mode, seed, duration) = (self.mode, self.seed, started.elapsed());
        Ok(Finished { guest: &guest.name, arguments: self.line.text, mode, seed, replays, duration, verdict })
    }

    fn check(&self, settings: &Settings, evidence: &mut Evidence) -> Result<Verdict, String> {
        let Subject { guest, program, .. } = self.subject;
        let case = Case { guest, program, arguments: self.line.text.split(' ').collect(), settings };
        if self.mode == Mode::Native {
            return self.as_natively(&case, &case.native()?).map(|()| Verdict::Passed);
        }
        if self.mode == Mode::Atomics {
            let learnt = self.line.learnt.get_or_init(|| program.learn(&case.arguments, settings));
            case.expected(learnt).map_err(|cause| format!("--learn run: {cause}"))?;
        }
        let recording = evidence.recording.insert(program.record(&case.arguments, settings));
        is_sound(&recording.ended)?;
        case.complete(recording)?;
        self.as_natively(&case, &recording.ended)?;
        for number in 1..=self.replays {
            let replayed = recording.replay(&[]);
            let verdict = self.judge_replay(&case, recording, &replayed);
            evidence.replays.push(replayed);
            match verdict.map_err(|cause| format!("replay {number}: {cause}"))? {
                Verdict::Passed => {}
                other => return Ok(other),
            }
        }
        Ok(Verdict::Passed)
    }

    /// Checks that a guest that does not vary has printed the same as without relive and without stops.
    fn as_natively(&self, case: &Case, ended: &Ended) -> Result<(), String> {
        if case.guest.varies {
            return Ok(());
        }
        let native = self.line.native.get_or_init(|| case.program.native(&case.arguments, &case.settings.unstopped()));
        if native.stdout == ended.stdout && native.status == ended.status {
            return Ok(());
        }
        let describe = |ended: &Ended| format!("{}\n{}", ended.status_text(), ended.text());
        Err(format!("the run differs from a native one\nnative: {}this run: {}", describe(native), describe(ended)))
    }

    fn judge_replay(&self, case: &Case, recording: &Recording, replayed: &Ended) -> Result<Verdict, String> {
        is_sound(replayed)?;
        if self.may_diverge() && check::reported_divergence(replayed) {
            return Ok(Verdict::Tolerated);
        }
        if matches!(self.mode, Mode::Serial | Mode::Syscall | Mode::Chaos) {
            check::never_diverged(replayed)?;
        }
        let verdict = if replayed.stderr.contains(RETRY) { Verdict::Retried } else { Verdict::Passed };
        case.as_recorded(recording, replayed).map(|()| verdict)
    }

    fn may_diverge(&self) -> bool {
        let guest = self.subject.guest;
        match self.mode {
            Mode::Replay | Mode::Environment => guest.replay == Promise::MayDiverge,
            Mode::Atomics => guest.more_learn_runs > 0,
            _ => false,
        }
    }

    /// Moves the evidence to a folder that outlives the run, and returns that.
    fn keep(&self, evidence: Evidence, cause: &str, scratch: &Path) -> io::Result<PathBuf> {
        let failures = scratch.join("stress-failures");
        fs::create_dir_all(&failures)?;
        let prefix = format!("{}-{}-{}-", self.subject.guest.name, self.mode.name(), self.seed);
        let folder = tempfile::Builder::new().prefix(&prefix).tempdir_in(failures)?.keep();
        fs::write(folder.join("failure.txt"), cause)?;
        let write = |name: &str, ended: &Ended| {
            fs::write(folder.join(format!("{name}.out")), &ended.stdout)?;
            fs::write(folder.join(format!("{name}.err")), &ended.stderr)
        };
        for (index, replayed) in evidence.replays.iter().enumerate() {
            write(&format!("replay{}", index + 1), replayed)?;
        }
        if let Some(recording) = evidence.recording {
            write("record", &recording.ended)?;
            if recording.trace().exists() {
                fs::rename(recording.trace(), folder.join("trace"))?;
            }
        }
        Ok(folder)
    }
}

/// Checks that relive has reported no fault of its own. It may do so and still give the right result.
fn is_sound(ended: &Ended) -> Result<(), String> {
    let is_fault = |line: &&str| line.contains("broken invariant") || line.contains("panicked");
    ended.stderr.lines().find(is_fault).map_or(Ok(()), |line| Err(line.to_owned()))
}
