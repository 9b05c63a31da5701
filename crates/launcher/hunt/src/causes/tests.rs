//! Tests of the whole search on model programs: three threads of twelve steps, with bugs, noise and luck.

use super::{Cause, Explanation, Limits, Pair, search};
use crate::experiments::identity::{Identity, Usual};
use crate::experiments::{Experiment, Oracle, Stop, Trial, Trials, Verdict};
use crate::{Failure, Found, Made};
use fastrand::Rng;
use relive_processes::launch::supervise::Outcome;
use relive_session::record::Steering;
use relive_trace::manifest::Chaos;
use relive_trace::script::{Preemption, ThreadRun, source};
use relive_trace::stalls::{Action, Change, Kind, Location, Visit};
use std::time::{Duration, Instant, SystemTime};

const THREADS: usize = 3;
const STEPS: usize = 12;
/// The key of the process and of its main thread. That has the first thread run, in which it starts the others.
const MAIN: u64 = THREADS as u64;
const FOLDERS: u64 = 20;
const READINGS: usize = 6;
const MILLISECOND: u64 = 1_000_000;
const MESSAGES: [&str; 2] = ["torn copy", "finished early"];

/// For each thread and each of its steps, how many steps of all threads came before it.
type Times = [Vec<usize>; THREADS];

#[derive(Clone, Copy, Debug)]
enum Bug {
    /// Step 5 of thread 1 falls between this step of thread 0 and the next but one.
    Atomicity(usize),
    /// Two threads must each stop halfway.
    TwoStops,
    /// As `Atomicity(4)`. A rare order with five preemptions gives the same failure.
    AtomicityOrTurns,
    /// The plain schedule fails.
    Order,
    /// The stalls up to this visit add up to so many nanoseconds.
    Late(u64, u64),
    Folder(u64),
    /// This reading is a multiple of 4.
    Random(usize),
    Always,
}

#[derive(Clone, Debug)]
struct Model {
    /// Each has its own message.
    bugs: Vec<Bug>,
    /// The probability with which each bug causes a failure by itself, and with which it does when its cause is there.
    noise: f64,
    luck: f64,
    random: Rng,
    runs_left: u64,
    /// The random words of the last run.
    readings: Vec<u64>,
}

/// Follows `script`, whose preemptions name the next step, and then runs each thread to its end.
fn execute(script: &[ThreadRun]) -> (Times, Vec<ThreadRun>) {
    let of_thread = |thread_key| ThreadRun { thread_key, process_key: MAIN, ..ThreadRun::default() };
    let (mut times, mut log, mut now) = (Times::default(), vec![of_thread(MAIN)], 0);
    for thread_run in script.iter().copied().filter(|it| it.thread_key != MAIN).chain((0..MAIN).map(of_thread)) {
        let done = &mut times[thread_run.thread_key as usize];
        if done.len() == STEPS {
            continue;
        }
        let preemption = thread_run.preemption.filter(|at| at.ip as usize > done.len());
        while done.len() < preemption.map_or(STEPS, |at| at.ip as usize) {
            done.push(now);
            now += 1;
        }
        log.push(ThreadRun { preemption, ..of_thread(thread_run.thread_key) });
    }
    (times, log)
}

/// A schedule that may switch after every step.
fn random_script(random: &mut Rng) -> Vec<ThreadRun> {
    let mut steps = [0; THREADS];
    let thread_run = |_| {
        let thread = random.usize(..THREADS);
        steps[thread] += 1;
        let preemption =
            (steps[thread] < STEPS as u64).then_some(Preemption { ip: steps[thread], ..Preemption::default() });
        ThreadRun { thread_key: thread as u64, preemption, ..ThreadRun::default() }
    };
    (0..THREADS * STEPS).map(thread_run).collect()
}

/// A visit for each step of one thread, and then one for each folder.
fn visits(changes: &[Change]) -> Vec<Visit> {
    let visit = |index: u64| {
        let kind = if index < STEPS as u64 { Kind::Release } else { Kind::FolderRead };
        let visit =
            Visit { kind, place: 100 + index, start_ns: index, location: Location::default(), ..Visit::default() };
        let change = changes.iter().position(|change| change.place == visit.place);
        let length_ns = change.map_or(0, |at| if let Action::Stall(it) = changes[at].action { it } else { 0 });
        Visit { change: change.map(|at| at as u64), end_ns: index + length_ns, ..visit }
    };
    (0..STEPS as u64 + FOLDERS).map(visit).collect()
}

impl Bug {
    fn has_cause(self, times: &Times, visits: &[Visit], readings: &[u64]) -> bool {
        match self {
            Self::Atomicity(step) => (times[0][step]..times[0][step + 2]).contains(&times[1][5]),
            Self::TwoStops => [times[0][2], times[1][4], times[0][7], times[1][10]].is_sorted(),
            Self::AtomicityOrTurns => {
                let turns = [times[0][9], times[1][0], times[2][0], times[0][10], times[1][1], times[2][1]];
                Self::Atomicity(4).has_cause(times, visits, readings)
                    || turns.is_sorted() && times[2][1] < times[0][11].min(times[1][2])
            }
            Self::Order => times[0][6] < times[1][6],
            Self::Late(last, limit_ns) => {
                visits[..=last as usize].iter().map(Visit::length_ns).sum::<u64>() >= limit_ns
            }
            Self::Folder(folder) => visits[STEPS + folder as usize].change.is_some(),
            Self::Random(index) => readings[index].is_multiple_of(4),
            Self::Always => true,
        }
    }

    /// Whether `pair` blames this bug's cause, in its failing run.
    fn is_explained_by(self, pair: &Pair) -> bool {
        let has_cause = |trial: &Trial| self.has_cause(&execute(&trial.thread_runs).0, &trial.visits, &[0; READINGS]);
        match (self, &pair.cause) {
            (Self::Random(index), Cause::Input(input)) => input.reading.is_none_or(|(it, _)| it.number == index as u64),
            (Self::Late(..) | Self::Folder(_), Cause::Changes(_))
            | (Self::Atomicity(_) | Self::TwoStops | Self::Order, Cause::Schedule(_)) => has_cause(&pair.failing),
            _ => false,
        }
    }
}

impl Oracle for Model {
    fn run(&mut self, experiment: &Experiment, _: &[Experiment], _: Option<Instant>) -> Result<Trial, Stop> {
        self.runs_left = self.runs_left.checked_sub(1).ok_or(Stop::Interrupted(2))?;
        let (times, thread_runs) = match experiment.plan.steering {
            steering if steering.is_plain() || steering == Steering::Script => execute(&experiment.script),
            _ => execute(&random_script(&mut self.random)),
        };
        let given = experiment.given.iter().flat_map(|given| &given.readings).map(|reading| reading.value);
        self.readings = given.chain(std::iter::repeat_with(|| self.random.u64(..))).take(READINGS).collect();
        let mut visits = visits(&experiment.changes);
        let causes_failure = |bug: &Bug| {
            self.random.f64() < if bug.has_cause(&times, &visits, &self.readings) { self.luck } else { self.noise }
        };
        let bug = self.bugs.iter().position(causes_failure);
        let reading = |number| Visit { kind: Kind::Input, object: source::RANDOM as u64, number, ..Visit::default() };
        visits.extend((0..READINGS as u64).map(reading));
        let failure = bug.map(|_| Failure::Ended(Outcome::Exited(1)));
        let identity = Identity { failure, origin: None, printed: bug.map_or("ok", |it| MESSAGES[it]).to_owned() };
        Ok(Trial { identity, visits, thread_runs, ..Trial::default() })
    }
}

impl Model {
    fn new(bugs: &[Bug], seed: u64) -> Self {
        let random = Rng::with_seed(seed);
        Self { bugs: bugs.to_vec(), noise: 0.0, luck: 1.0, random, runs_left: u64::MAX, readings: Vec::new() }
    }

    fn drawn(seed: u64) -> Self {
        let mut random = Rng::with_seed(!seed);
        let mut bug = || match random.u8(..5) {
            0 => Bug::Atomicity(random.usize(2..8)),
            1 => Bug::TwoStops,
            2 => Bug::Late(random.u64(..STEPS as u64), random.u64(5..100) * MILLISECOND),
            3 => Bug::Folder(random.u64(..FOLDERS)),
            _ => Bug::Random(random.usize(..READINGS)),
        };
        let bugs = [bug(), bug()];
        let [noise, luck] = [[0.0, 0.0, 0.05, 0.2], [1.0, 1.0, 1.0, 0.9]].map(|all| all[random.usize(..4)]);
        Self { noise, luck, ..Self::new(&bugs[..random.usize(1..=2)], seed) }
    }

    /// Perturbs runs in all ways until one fails.
    fn hunt(&mut self) -> Found {
        loop {
            let all = visits(&[]);
            let stalls = all[self.random.usize(..STEPS)..STEPS]
                .iter()
                .take(4)
                .map(|it| it.with(Action::Stall(60 * MILLISECOND)));
            let orders = all[STEPS..].iter().map(|visit| visit.with(Action::Reorder(0)));
            let experiment = match self.random.u8(..4) {
                0 => Experiment::default().with_changes(&stalls.collect::<Vec<_>>()),
                1 => Experiment::default().with_changes(&orders.collect::<Vec<_>>()),
                _ => Experiment::default(),
            };
            let trial = self.run(&experiment, &[], None).unwrap();
            let Some(failure) = trial.identity.failure else { continue };
            return Found {
                run: 2,
                failure,
                chaos: Chaos::default(),
                trace: "none".into(),
                output: Default::default(),
                doubt: None,
                beside: None,
                made: Made::among(&trial.visits, &experiment.changes),
                experiment,
                identity: trial.identity,
                at_random: None,
                process: 0,
                process_keys: vec![MAIN],
                started: SystemTime::UNIX_EPOCH,
                elapsed: Duration::from_millis(300),
                thread_runs: Some(trial.thread_runs),
                inputs: self.readings.iter().map(|&value| [source::tag(MAIN, source::RANDOM), value]).collect(),
            };
        }
    }

    fn explain(self, found: &Found) -> Explanation {
        let limits = Limits::new(Duration::from_millis(500), true);
        search(&mut Trials::new(self, found, Usual::default(), None), limits).unwrap()
    }
}

/// The explanations of `bug` for some seeds, without noise.
fn explanations(bug: Bug) -> impl Iterator<Item = Explanation> {
    (0..20).map(move |seed| {
        let mut model = Model::new(&[bug], seed);
        let found = model.hunt();
        model.explain(&found)
    })
}

fn causes(bug: Bug) -> impl Iterator<Item = Cause> {
    explanations(bug).map(move |explanation| match explanation {
        Explanation::Pair(pair) if pair.is_confirmed && bug.is_explained_by(&pair) => pair.cause,
        other => panic!("{bug:?}: {other:?}"),
    })
}

#[test]
fn of_a_thousand_noisy_programs_most_are_explained_few_wrongly_and_none_by_another_failure() {
    let (mut right, mut wrong) = (0, Vec::new());
    for seed in 0..1000 {
        let mut model = Model::drawn(seed);
        let found = model.hunt();
        let bug = model.bugs[MESSAGES.iter().position(|&message| message == found.identity.printed).unwrap()];
        if let Explanation::Pair(pair) = model.explain(&found) {
            assert_eq!(pair.failing.identity.printed, found.identity.printed, "seed {seed}");
            assert_eq!(pair.passing.verdict, Verdict::Passes, "seed {seed}");
            right += usize::from(bug.is_explained_by(&pair));
            wrong.extend((pair.is_confirmed && !bug.is_explained_by(&pair)).then_some(seed));
        }
    }
    assert!(right >= 700 && wrong.len() * 100 <= right, "{right} are right, and these are wrong: {wrong:?}");
}

#[test]
fn a_schedule_keeps_only_the_preemptions_that_it_needs() {
    for (bug, needed) in [(Bug::Atomicity(4), 1), (Bug::TwoStops, 2), (Bug::Order, 0)] {
        for cause in causes(bug) {
            assert!(matches!(&cause, Cause::Schedule(it) if it.preemptions == needed && it.is_minimal), "{cause:?}");
        }
    }
}

#[test]
fn a_run_that_needs_many_preemptions_gives_way_to_a_simpler_one() {
    let bug = Bug::AtomicityOrTurns;
    let stop = |(thread_key, ip)| {
        let preemption = Some(Preemption { ip, ..Preemption::default() });
        ThreadRun { thread_key, preemption, ..ThreadRun::default() }
    };
    let (times, turns) = execute(&[(0, 10), (1, 1), (2, 1), (0, 11), (1, 2), (2, 2)].map(stop));
    assert!(bug.has_cause(&times, &[], &[]) && !Bug::Atomicity(4).has_cause(&times, &[], &[]));
    for seed in 0..20 {
        let mut model = Model::new(&[bug], seed);
        let found = Found { thread_runs: Some(turns.clone()), made: Vec::new(), ..model.hunt() };
        let explanation = model.explain(&Found { experiment: Experiment::default(), ..found });
        let Explanation::Pair(pair) = &explanation else { panic!("{explanation:?}") };
        assert!(pair.is_confirmed && matches!(&pair.cause, Cause::Schedule(it) if it.preemptions == 1), "{pair:?}");
    }
}

#[test]
fn a_run_that_no_script_repeats_is_explained_by_another_with_its_failure() {
    let bug = Bug::Atomicity(4);
    for seed in 0..20 {
        let mut model = Model::new(&[bug], seed);
        let mut found = model.hunt();
        for preemption in found.thread_runs.iter_mut().flatten().filter_map(|it| it.preemption.as_mut()) {
            preemption.ip = 0;
        }
        let explanation = model.explain(&found);
        assert!(matches!(&explanation, Explanation::Pair(pair) if bug.is_explained_by(pair)), "{explanation:?}");
    }
}

#[test]
fn a_stall_ends_up_at_the_last_visit_that_does_harm_and_is_nearly_the_shortest() {
    for cause in causes(Bug::Late(7, 40 * MILLISECOND)) {
        let Cause::Changes(changes) = cause else { unreachable!() };
        let [made] = changes.made[..] else { panic!("{changes:?}") };
        assert!(made.visit.place == 107 && (40..45).contains(&made.stall().unwrap().as_millis()), "{made:?}");
        assert!((35..40).contains(&changes.passes_with.as_millis()), "{changes:?}");
    }
}

#[test]
fn one_folder_and_one_reading_are_found_among_many() {
    assert!(causes(Bug::Folder(13)).all(|cause| matches!(cause, Cause::Changes(it) if it.made.len() == 1)));
    assert!(causes(Bug::Random(3)).all(|cause| matches!(cause, Cause::Input(it) if it.reading.is_some())));
}

#[test]
fn a_failure_that_depends_on_nothing_gets_no_cause() {
    assert!(explanations(Bug::Always).all(|explanation| matches!(explanation, Explanation::AlwaysFails)));
    let found = Model::new(&[Bug::Always], 0).hunt();
    assert!(matches!(Model::new(&[], 0).explain(&found), Explanation::DoesNotRepeat(_)));
}

#[test]
fn an_interruption_at_any_trial_ends_the_search() {
    let mut model = Model::new(&[Bug::Atomicity(4)], 0);
    let found = model.hunt();
    for runs_left in 0..15 {
        assert!(matches!(Model { runs_left, ..model.clone() }.explain(&found), Explanation::Interrupted));
    }
}
