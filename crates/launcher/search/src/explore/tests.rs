//! Tests of the search on a model: threads that increment one counter without a lock.
//!
//! Each round of a thread is a read and a write, and then a record that has the value that it has read. A recording
//! interleaves the accesses at random. A replay runs the rounds in the order of their numbers, as by timestamps,
//! unless a hold makes a thread wait.

use super::{DENSE_ATTEMPTS, Explored, Failure, Holds, Oracle, explore};
use relive_strategy::random::output;
use relive_trace::control::search::{Access, Logged, Until};
use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

const THREADS: usize = 2;
/// The addresses of the two instructions of a round.
const READ: u64 = 0x1000;
const WRITE: u64 = 0x1008;

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

/// The accesses so far, and the values that each thread has read.
#[derive(Default)]
struct Run {
    counter: u64,
    values: [Vec<u64>; THREADS],
    made: Vec<Logged>,
}

impl Run {
    fn next_access(&self, thread: usize) -> Access {
        let count = self.made.iter().filter(|it| it.access.thread as usize == thread).count() as u64;
        let number = count % 2;
        Access { thread: thread as u32, events: count / 2, number, ip: if number == 0 { READ } else { WRITE } }
    }

    fn step(&mut self, thread: usize, is_latest: bool) -> Access {
        let access = self.next_access(thread);
        let is_write = access.ip == WRITE;
        if is_write {
            self.counter = self.values[thread][access.events as usize] + 1;
        } else {
            self.values[thread].push(self.counter);
        }
        self.made.push(Logged { access, clock: self.made.len() as u64, is_write, is_latest });
        access
    }

    /// Whether a hold keeps `thread` from its next access, at which it `arrived` after that many accesses.
    fn is_held(&self, thread: usize, arrived: usize, holds: &Holds) -> bool {
        let access = self.next_access(thread);
        holds.iter().filter(|hold| hold.access == access).any(|hold| match hold.until {
            Until::Idle | Until::IdleEachTime => true,
            Until::Conflict => !self.made[arrived..].iter().any(|other| other.is_write || access.ip == WRITE),
            Until::Made(awaited) => !self.made.iter().any(|other| other.access == awaited),
        })
    }

    fn failure(&self, thread: usize) -> Failure {
        let last_conflict = |(index, second): (usize, &Logged)| {
            let conflicts =
                |first: &&Logged| first.access.thread != second.access.thread && (first.is_write || second.is_write);
            Some([*self.made[..index].iter().rfind(conflicts)?, *second])
        };
        let conflicts: Vec<_> = self.made.iter().enumerate().rev().filter_map(last_conflict).collect();
        // The record that differs does not count.
        let records = |other: usize| (other as u32, self.next_access(other).events - u64::from(other == thread));
        Failure {
            thread: Some(thread as u32),
            records: (0..THREADS).map(records).collect(),
            checksum: hash(conflicts.iter().map(|pair| pair.map(|it| it.access)).collect::<Vec<_>>()),
            conflicts,
            recent: self.made.iter().rev().copied().collect(),
            ..Failure::default()
        }
    }
}

struct Model {
    recorded: [Vec<u64>; THREADS],
    is_dense: bool,
    tried: BTreeSet<Holds>,
    attempts_max: usize,
    best: Option<Holds>,
}

impl Model {
    fn recorded(rounds: u64, seed: u64, attempts_max: usize) -> Self {
        let mut run = Run::default();
        for step in 0..2 * rounds * THREADS as u64 {
            let unfinished: Vec<usize> = (0..THREADS).filter(|&it| run.next_access(it).events < rounds).collect();
            run.step(unfinished[output(output(seed) ^ step) as usize % unfinished.len()], false);
        }
        Self::of(run, attempts_max)
    }

    /// The threads take turns as in a replay, but in about every eighth round they lose an update.
    fn with_rare_races(rounds: u64, seed: u64, attempts_max: usize) -> Self {
        let mut run = Run::default();
        for round in 0..rounds {
            for thread in if output(output(seed) ^ round).is_multiple_of(8) { [0, 1, 0, 1] } else { [0, 0, 1, 1] } {
                run.step(thread, false);
            }
        }
        Self::of(run, attempts_max)
    }

    fn of(run: Run, attempts_max: usize) -> Self {
        Self { recorded: run.values, is_dense: false, tried: BTreeSet::new(), attempts_max, best: None }
    }

    fn replay(&self, holds: &Holds) -> Option<Failure> {
        let mut run = Run::default();
        let mut arrived = [0; THREADS];
        loop {
            let mut queue: Vec<usize> = (0..THREADS).collect();
            queue.retain(|&it| run.next_access(it).events < self.recorded[it].len() as u64);
            // A thread whose hold has ended goes first, as in the runtime.
            let has_hold = |thread| holds.iter().any(|hold| hold.access == run.next_access(thread));
            queue.sort_by_key(|&it| (!has_hold(it), run.next_access(it).events));
            let free = queue.iter().find(|&&it| !run.is_held(it, arrived[it], holds));
            let thread = *free.or(queue.first())?;
            let access = run.step(thread, free.is_none());
            arrived[thread] = run.made.len();
            if access.ip == WRITE && !self.recorded[thread].starts_with(&run.values[thread]) {
                return Some(Failure { is_dense: self.is_dense, ..run.failure(thread) });
            }
        }
    }
}

#[derive(Debug, PartialEq)]
struct TooManyAttempts;

impl Oracle for Model {
    type End = TooManyAttempts;

    fn attempt(&mut self, holds: &Holds, _: u64) -> Result<Option<Failure>, TooManyAttempts> {
        assert!(self.tried.insert(holds.clone()), "{holds:?} is tried twice");
        Ok(self.replay(holds))
    }

    fn keep(&mut self, holds: Holds) {
        self.best = Some(holds);
    }

    fn after_failure(&mut self, _: bool) -> Result<(), TooManyAttempts> {
        if self.tried.len() < self.attempts_max { Ok(()) } else { Err(TooManyAttempts) }
    }
}

/// The proposals are a heuristic, and do not lead to every order. No hold moves a read past several writes that no
/// attempt has made yet.
#[test]
fn most_short_recordings_are_solved_and_a_solution_needs_no_further_search() {
    let mut unsolved = Vec::new();
    for seed in 0..50 {
        let mut model = Model::recorded(3, seed, 500);
        if let Ok(Explored::Solved | Explored::SolvedBefore) = explore(Holds::new(), &mut model) {
            assert_eq!(explore(model.best.unwrap(), &mut Model::recorded(3, seed, 1)), Ok(Explored::SolvedBefore));
        } else {
            unsolved.push(model.recorded);
        }
    }
    assert!(unsolved.len() <= 10, "{unsolved:?}");
}

/// The weights must keep the search near its best attempt, so that each race costs about as much as the first.
#[test]
fn rare_races_take_few_attempts_each() {
    const ROUNDS: u64 = 40;
    const ATTEMPTS_FOR_A_RACE: usize = 14;
    for seed in 0..12 {
        let mut model = Model::with_rare_races(ROUNDS, seed, 0);
        let [first, second] = &model.recorded;
        let races = first.iter().zip(second).filter(|(one, other)| one == other).count();
        model.attempts_max = races * ATTEMPTS_FOR_A_RACE;
        assert_eq!(explore(Holds::new(), &mut model), Ok(Explored::Solved), "seed {seed}, {races} races");
    }
}

#[test]
fn a_recording_that_no_order_explains_exhausts_the_search() {
    let mut model = Model::recorded(2, 0, 10_000);
    model.recorded[1][1] = 99;
    assert_eq!(explore(Holds::new(), &mut model), Ok(Explored::Exhausted));
}

#[test]
fn dense_races_end_a_search_that_makes_no_progress() {
    let mut model = Model { is_dense: true, ..Model::recorded(6, 0, 10_000) };
    model.recorded = [vec![0, 2, 4, 6, 8, 99], vec![1, 3, 5, 7, 9, 99]];
    assert_eq!(explore(Holds::new(), &mut model), Ok(Explored::Dense));
    assert!(model.tried.len() > DENSE_ATTEMPTS as usize);
}
