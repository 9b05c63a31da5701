//! The search in one process. It alternates between attempts and the race detector, because new paths have new races.

use super::failure::{self, Failure};
use super::frontier::{Choice, Frontier, Holds};
use super::{Search, SearchError, Verdict, sites};
use relive_checkpoints::attempts::{Attempt, Attempts};
use relive_trace::control::search::Hold;
use relive_trace::recording::Process;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// After this many attempts without progress, dense races end the search.
const DENSE_ATTEMPTS: u64 = 8;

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

impl Search<'_> {
    pub(super) fn solve(&mut self, process: &Process) -> Result<Verdict, SearchError> {
        let mut detection = Detection::default();
        loop {
            // Checkpoints have the racing instructions in their translated code, so new ones need a new start.
            let replayer = self.replayer(Some(process.index))?;
            let mut attempts = Attempts::new(&replayer, self.blocked, process.index, self.checkpoint_bytes);
            if let Some(verdict) = self.explore(process, &mut attempts, &mut detection)? {
                return Ok(verdict);
            }
        }
    }

    /// Tries holds until there is a verdict, or the detector finds further racing instructions.
    fn explore(
        &mut self,
        process: &Process,
        attempts: &mut Attempts<'_>,
        detection: &mut Detection,
    ) -> Result<Option<Verdict>, SearchError> {
        let start = Instant::now();
        let mut frontier = Frontier::new(self.solution.holds.clone());
        let mut next = Some((None, self.solution.holds.clone()));
        let mut last_progress = (start, self.status.attempts);
        while let Some((choice, holds)) = next {
            let near = choice.map_or(0, |it: Choice| it.proposal.clock);
            let Some(attempt) = self.attempt(attempts, &holds, near)? else { return Ok(Some(Verdict::Stopped)) };
            if failure::agrees(&attempt, process) {
                self.keep(process, &attempt, holds);
                if choice.is_some() {
                    self.drop_needless_holds(process, attempts, start.elapsed())?;
                }
                return Ok(Some(Verdict::Solved));
            }
            let failure = Failure::of(&attempt, process);
            let is_best = frontier.add(choice, &failure);
            log::debug!("{choice:x?} fails at {:?}; best: {is_best}", failure.place());
            if is_best {
                self.keep(process, &attempt, holds);
                last_progress = (Instant::now(), self.status.attempts);
            } else if failure.is_dense && self.status.attempts - last_progress.1 >= DENSE_ATTEMPTS {
                return Ok(Some(Verdict::Dense));
            }
            next = frontier.next().map(|(choice, holds)| (Some(choice), holds));
            if next.is_none() || last_progress.0.elapsed() > detection.patience {
                match self.detect(process, detection)? {
                    Detected::NewSites => return Ok(None),
                    Detected::Interrupted => return Ok(Some(Verdict::Stopped)),
                    Detected::Nothing => {}
                }
            }
        }
        // A thread on a wrong path can keep another one from the access that would show their race.
        for &thread in process.threads.iter().rev() {
            match self.find_sites(process, Some(thread))? {
                Detected::NewSites => return Ok(None),
                Detected::Interrupted => return Ok(Some(Verdict::Stopped)),
                Detected::Nothing => {}
            }
        }
        Ok(Some(Verdict::Exhausted))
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
        // The last replay needs time too.
        let time = self.deadline.map_or(time, |deadline| time.min(deadline.saturating_duration_since(start) / 4));
        let site = |row: &[u64; 8]| {
            Some(Hold::of(*row).access).filter(|it| process.threads.contains(&it.thread)).map(|it| it.ip)
        };
        let sites: BTreeSet<u64> = self.solution.holds.iter().filter_map(site).collect();
        for ip in sites.into_iter().take_while(|_| start.elapsed() < time) {
            let fewer: Holds = self.solution.holds.iter().copied().filter(|row| site(row) != Some(ip)).collect();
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
