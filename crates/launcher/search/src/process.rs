//! The search in one process. It alternates between attempts and the race detector, because new paths have new races.

use super::explore::{Explored, Oracle, explore};
use super::failure::{self, Failure};
use super::frontier::Holds;
use super::rounds::{History, Rounds};
use super::{Search, SearchError, Verdict, sites};
use relive_checkpoints::attempts::{Attempt, Attempts};
use relive_trace::control::search::Hold;
use relive_trace::recording::Process;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// Needless holds are dropped for at most this fraction of the time that is left. The last replay needs time too.
const DROPPING_SHARE: u32 = 4;

/// When the race detector has last run.
#[derive(Default)]
struct Detection {
    /// The holds that it followed.
    holds: Option<Holds>,
    /// It runs again after this long without progress: as long as it took, and longer if it found nothing new.
    patience: Duration,
}

/// What the race detector has brought.
enum Detected {
    NewSites,
    Nothing,
    Interrupted,
}

/// Why the attempts end before the frontier does.
enum End {
    NewSites,
    Interrupted,
    Error(SearchError),
}

impl From<SearchError> for End {
    fn from(error: SearchError) -> Self {
        Self::Error(error)
    }
}

impl Detected {
    fn may_go_on(self) -> Result<(), End> {
        match self {
            Self::NewSites => Err(End::NewSites),
            Self::Interrupted => Err(End::Interrupted),
            Self::Nothing => Ok(()),
        }
    }
}

/// The oracle of a real search: the replays of one process with one set of racing instructions.
struct Replays<'a, 's> {
    search: &'a mut Search<'s>,
    process: &'a Process,
    attempts: Attempts<'a>,
    detection: &'a mut Detection,
    rounds: &'a mut Rounds,
    last_attempt: Option<Attempt>,
    last_progress: Instant,
}

impl Oracle for Replays<'_, '_> {
    type End = End;

    fn attempt(&mut self, holds: &Holds, near: u64) -> Result<Option<Failure>, End> {
        let attempt = self.search.attempt(&mut self.attempts, holds, near)?.ok_or(End::Interrupted)?;
        let attempt = self.last_attempt.insert(attempt);
        if failure::agrees(attempt, self.process) {
            return Ok(None);
        }
        let mut failure = Failure::of(attempt, self.process);
        self.rounds.locate(&mut failure, &History::all(attempt, self.process));
        Ok(Some(failure))
    }

    fn keep(&mut self, holds: Holds) {
        let attempt = self.last_attempt.as_ref().expect("an attempt comes before it is kept");
        self.search.keep(self.process, attempt, holds);
        self.last_progress = Instant::now();
    }

    fn after_failure(&mut self, is_last: bool) -> Result<(), End> {
        if is_last || self.last_progress.elapsed() > self.detection.patience {
            self.search.detect(self.process, self.detection)?.may_go_on()?;
        }
        Ok(())
    }
}

impl Replays<'_, '_> {
    /// Tries holds until there is a verdict, or the detector finds further racing instructions.
    fn until_verdict(&mut self) -> Result<Verdict, End> {
        let start = Instant::now();
        match explore(self.search.solution.holds.clone(), self)? {
            Explored::SolvedBefore => Ok(Verdict::Solved),
            Explored::Solved => {
                self.search.drop_needless_holds(self.process, &mut self.attempts, start.elapsed())?;
                Ok(Verdict::Solved)
            }
            Explored::Dense => Ok(Verdict::Dense),
            Explored::Exhausted => {
                // A thread on a wrong path can keep another one from the access that would show their race.
                for &thread in self.process.threads.iter().rev() {
                    self.search.find_sites(self.process, Some(thread))?.may_go_on()?;
                }
                Ok(Verdict::Exhausted)
            }
        }
    }
}

impl Search<'_> {
    pub(super) fn solve(&mut self, process: &Process) -> Result<Verdict, SearchError> {
        let mut detection = Detection::default();
        let mut rounds = Rounds::of(self.trace.recording(), process);
        loop {
            // Checkpoints have the racing instructions in their translated code, so new ones need a new start.
            let replayer = self.replayer(Some(process.index))?;
            let attempts = Attempts::new(&replayer, self.blocked, process.index, self.checkpoint_bytes);
            let mut replays = Replays {
                search: self,
                process,
                attempts,
                detection: &mut detection,
                rounds: &mut rounds,
                last_attempt: None,
                last_progress: Instant::now(),
            };
            match replays.until_verdict() {
                Ok(verdict) => return Ok(verdict),
                Err(End::NewSites) => {}
                Err(End::Interrupted) => return Ok(Verdict::Stopped),
                Err(End::Error(error)) => return Err(error),
            }
        }
    }

    fn attempt(
        &mut self,
        attempts: &mut Attempts<'_>,
        holds: &Holds,
        near: u64,
    ) -> Result<Option<Attempt>, SearchError> {
        self.status.attempts += 1;
        (self.show)(&self.status);
        let attempt = attempts.run(holds, near, &|| self.is_over())?;
        if attempt.as_ref().is_some_and(|it| it.shared.control().search.has_unchecked_write.load(Relaxed) != 0) {
            return Err(SearchError::Unsuitable(
                "it has no checksums of the program's output, as after --redact-env in format 17; record with --level serial",
            ));
        }
        Ok(attempt)
    }

    /// Makes `attempt` the best one.
    fn keep(&mut self, process: &Process, attempt: &Attempt, holds: Holds) {
        let events = process.threads.iter().map(|&thread| attempt.shared.turns()[thread as usize].events.load(Relaxed));
        self.status.verified.insert(process.index, events.sum());
        self.solution.holds = holds;
        if process.fatal_signal.is_some() {
            self.other_registers = failure::other_registers(attempt, process);
        }
    }

    /// Looks for races on the path of the best attempt, unless that has been done.
    fn detect(&mut self, process: &Process, last: &mut Detection) -> Result<Detected, SearchError> {
        if last.holds.as_ref() == Some(&self.solution.holds) {
            return Ok(Detected::Nothing);
        }
        let start = Instant::now();
        let detected = self.find_sites(process, None)?;
        last.holds = Some(self.solution.holds.clone());
        last.patience = start.elapsed() + if let Detected::Nothing = detected { last.patience } else { Duration::ZERO };
        Ok(detected)
    }

    fn find_sites(&mut self, process: &Process, slow_thread: Option<u32>) -> Result<Detected, SearchError> {
        let mut replayer = self.replayer(Some(process.index))?;
        replayer.instrument_mut().slow_thread = slow_thread;
        let Some(races) = sites::detect(replayer, process.index)? else {
            return Ok(Detected::Interrupted);
        };
        log::debug!("the detector has found {} races", races.len());
        let known = self.solution.sites();
        for race in races {
            if self.solution.races.insert(race.clone()) && !self.solution.fits() {
                self.solution.races.remove(&race);
            }
        }
        Ok(if self.solution.sites() == known { Detected::Nothing } else { Detected::NewSites })
    }

    /// For about `time`, tries to do without the holds of one instruction after another. The result should name only the
    /// races that matter.
    fn drop_needless_holds(
        &mut self,
        process: &Process,
        attempts: &mut Attempts<'_>,
        time: Duration,
    ) -> Result<(), SearchError> {
        let start = Instant::now();
        let time =
            self.deadline.map_or(time, |deadline| time.min(deadline.saturating_duration_since(start) / DROPPING_SHARE));
        let site = |hold: &Hold| process.threads.contains(&hold.access.thread).then_some(hold.access.ip);
        let sites: BTreeSet<u64> = self.solution.holds.iter().filter_map(site).collect();
        for ip in sites.into_iter().take_while(|_| start.elapsed() < time) {
            let fewer: Holds = self.solution.holds.iter().copied().filter(|hold| site(hold) != Some(ip)).collect();
            if fewer.is_empty() {
                break;
            }
            if let Some(attempt) = self.attempt(attempts, &fewer, 0)?.filter(|it| failure::agrees(it, process)) {
                self.keep(process, &attempt, fewer);
            }
        }
        Ok(())
    }
}
