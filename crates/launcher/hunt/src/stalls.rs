//! Plans the stalls and the variations of a hunt, from the visits that a passing run has logged.

mod aims;
mod log;

use super::shared_file::SharedFile;
use aims::Aim;
use fastrand::Rng;
pub(super) use log::{Log, periodic_threads, rank};
use relive_trace::stalls::{Action, CHANGES_MAX, Change, StallFile, VISITS_MAX, Visit};
use rustix::process::{Resource, getrlimit};
use std::collections::HashMap;
use std::io;
use std::mem::offset_of;
use std::time::Duration;

/// Of this many random plans, the one whose place was tried least is taken.
const DRAWS: usize = 4;

/// What `--vary` changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Variation {
    /// A read on a TCP socket returns fewer bytes.
    Reads,
    /// A folder's entries come in another order.
    Folders,
    /// A day ends between two readings of the wall clock.
    Clock,
}

/// A stall or a variation that a run has had.
#[derive(Clone, Copy, Debug)]
pub struct Made {
    /// What was planned.
    pub change: Change,
    /// Where it happened.
    pub visit: Visit,
}

impl Made {
    pub(super) fn among(visits: &[Visit], changes: &[Change]) -> Vec<Self> {
        visits.iter().filter_map(|&visit| Some(Self { change: *changes.get(visit.change? as usize)?, visit })).collect()
    }

    /// Its length, if it is a stall.
    pub fn stall(&self) -> Option<Duration> {
        let is_stall = matches!(self.change.action, Action::Stall(_) | Action::EndSecond(_));
        is_stall.then(|| Duration::from_nanos(self.visit.length_ns()))
    }
}

/// The most that the stalls among `changes` take.
pub(super) fn total(changes: &[Change]) -> Duration {
    let length = |change: &Change| match change.action {
        Action::Stall(length_ns) | Action::EndSecond(length_ns) => Duration::from_nanos(length_ns),
        Action::ShortRead(_) | Action::Reorder(_) => Duration::ZERO,
    };
    changes.iter().map(length).sum()
}

/// Whether `ulimit -f` allows the file of a run. Otherwise a hunt has no stalls.
pub(super) fn is_file_allowed() -> bool {
    getrlimit(Resource::Fsize).current.is_none_or(|limit| limit >= size_of::<StallFile>() as u64)
}

/// Creates the [file](StallFile) of a run with these `changes`.
pub(super) fn file_with(changes: &[Change]) -> io::Result<SharedFile> {
    assert!(changes.len() <= CHANGES_MAX, "a plan fits into the file");
    let file = SharedFile::new("relive-stalls", size_of::<StallFile>())?;
    file.write(offset_of!(StallFile, changes), changes.iter().flat_map(Change::encode))?;
    Ok(file)
}

/// The visits that a run has logged in such a file.
pub(super) fn visits_in(file: &SharedFile) -> io::Result<Vec<Visit>> {
    let length = file.count(offset_of!(StallFile, log_length))?.min(VISITS_MAX);
    Ok(file.read(offset_of!(StallFile, log), length)?.into_iter().filter_map(Visit::decode).collect())
}

/// What one run is to have.
#[derive(Clone, Debug)]
pub(super) struct Planned {
    pub(super) changes: Vec<Change>,
    pub(super) is_variation: bool,
    pub(super) day_ends_after: Option<Duration>,
}

#[derive(Debug)]
pub(super) struct Stalls {
    pub(super) log: Log,
    random: Rng,
    /// How often each aim has been tried at a place, and at one visit to it.
    tries: HashMap<(Aim, u64, Option<u64>), u64>,
    /// How often it has been each aim's turn.
    turns: HashMap<Aim, u64>,
}

impl Stalls {
    pub(super) fn new(seed: u64, log: Log) -> Self {
        Self { log, random: Rng::with_seed(seed), tries: HashMap::new(), turns: HashMap::new() }
    }

    /// Plans a run, unless the visits that come up have been tried `tries_max` times.
    pub(super) fn next(&mut self, max_stall: Duration, variations: &[Variation], tries_max: u64) -> Option<Planned> {
        let max_ns = max_stall.as_nanos().try_into().unwrap_or(u64::MAX);
        let aims = Aim::allowed(max_ns, variations);
        let round: u64 = aims.iter().map(|(_, weight)| weight).sum();
        for _ in 0..round {
            // A hunt of ten runs cannot leave the shares to chance.
            let due = |(aim, weight): &&(Aim, u64)| (self.turns.get(aim).unwrap_or(&0) + 1) * round / weight;
            let &(aim, _) = aims.iter().min_by_key(due)?;
            *self.turns.entry(aim).or_default() += 1;
            let keys = |Change { place, number, .. }| [(aim, place, Some(number)), (aim, place, None)];
            let tries = |planned: &Planned| keys(planned.changes[0]).map(|key| *self.tries.get(&key).unwrap_or(&0));
            let drawn = (0..DRAWS).filter_map(|_| aim.draw(&self.log, &mut self.random, max_ns));
            let Some(planned) = drawn.min_by_key(tries).filter(|planned| tries(planned)[0] < tries_max) else {
                continue;
            };
            assert!(total(&planned.changes) <= max_stall, "a run keeps to --max-stall");
            for key in keys(planned.changes[0]) {
                *self.tries.entry(key).or_default() += 1;
            }
            ::log::debug!("planned {} changes for {aim:?}, first {:?}", planned.changes.len(), planned.changes[0]);
            return Some(planned);
        }
        None
    }
}
