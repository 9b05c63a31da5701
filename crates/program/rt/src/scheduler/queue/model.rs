//! Explores every interleaving of a few threads that use the [machine](super::machine).
//!
//! [`steps`] has the threads, which do what `recording.rs` and its neighbours do around each transition, and a kernel that
//! signals, stops and kills them. A thread may be killed before any store of a transition. The next holder is chosen in
//! every possible way, so the result holds for all strategies. A thread is never stopped while it holds the lock.

mod host;
mod properties;
mod steps;
mod world;

use stateright::{Checker, HasDiscoveries, Model, Property};
use steps::Successor;
use world::{Role, World};

/// A fault that a test puts into the surroundings of the machine, to show that the model finds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutation {
    ChosenThreadIsNotRung,
    SignalDoesNotRing,
    SleepsHaveNoTimeout,
    StoppedThreadSeemsDead,
}

/// The threads of a model, and what may happen to them besides futex calls, yields, blocking calls and exits.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent options")]
struct Scenario {
    roles: &'static [Role],
    /// The processes start in the shared domain, as fork children do.
    starts_shared: bool,
    /// They may enter it, and leave it for an `execve` that fails.
    changes_domain: bool,
    has_signals: bool,
    has_stops: bool,
    kills_max: u8,
    mutation: Option<Mutation>,
}

impl Model for Scenario {
    type State = World;
    type Action = Successor;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, world: &World, successors: &mut Vec<Successor>) {
        steps::successors(self, world, successors);
    }

    fn next_state(&self, _: &World, successor: Successor) -> Option<World> {
        Some(successor.world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all()
    }
}

impl Scenario {
    const fn of(roles: &'static [Role]) -> Self {
        Self {
            roles,
            starts_shared: false,
            changes_domain: false,
            has_signals: false,
            has_stops: false,
            kills_max: 0,
            mutation: None,
        }
    }

    fn has(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }

    /// The properties that fail, each with a shortest path to its failure.
    fn failures(self) -> Vec<(&'static str, Vec<Successor>)> {
        let checker = self.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        checker.discoveries().into_iter().map(|(name, path)| (name, path.into_actions())).collect()
    }

    fn assert_correct(self) {
        if let Some((property, path)) = self.failures().first() {
            let steps: Vec<String> = path.iter().map(ToString::to_string).collect();
            panic!("it does not hold that {property}:\n{}\n{:?}", steps.join("\n"), path.last().map(|last| last.world));
        }
    }

    fn assert_finds(self, mutation: Mutation, property: &str) {
        let failures = Self { mutation: Some(mutation), ..self }.failures();
        assert!(failures.iter().any(|(name, _)| *name == property), "{mutation:?}: {failures:?}");
    }
}

const fn main_thread(process: u8) -> Role {
    Role { process, creator: None, is_sharer: false }
}

const fn thread_of(creator: u8, process: u8) -> Role {
    Role { process, creator: Some(creator), is_sharer: false }
}

const SHARER: Role = Role { process: 0, creator: Some(0), is_sharer: true };

const THREADS: Scenario =
    Scenario { has_signals: true, ..Scenario::of(&[main_thread(0), thread_of(0, 0), thread_of(0, 0)]) };
const PROCESSES: Scenario =
    Scenario { changes_domain: true, has_stops: true, kills_max: 1, ..Scenario::of(&[main_thread(0), main_thread(1)]) };
const WITH_SHARER: Scenario =
    Scenario { changes_domain: true, has_stops: true, kills_max: 1, ..Scenario::of(&[main_thread(0), SHARER]) };

#[test]
fn three_threads_with_signals_and_timeouts() {
    THREADS.assert_correct();
}

#[test]
fn two_processes_that_change_domains_and_are_stopped_or_killed() {
    PROCESSES.assert_correct();
}

#[test]
fn a_sharer_that_is_stopped_or_killed() {
    WITH_SHARER.assert_correct();
}

/// The quick tier has one kill in the shared domain. The long tier adds changes of domain, stops, signals and a second kill.
fn assert_correct_with_kills(roles: &'static [Role]) {
    let is_long = std::env::var_os("RELIVE_LONG").is_some_and(|value| value != "0");
    let scenario = if is_long {
        Scenario { roles, has_signals: true, kills_max: 2, ..PROCESSES }
    } else {
        Scenario { starts_shared: true, kills_max: 1, ..Scenario::of(roles) }
    };
    scenario.assert_correct();
}

#[test]
fn a_process_that_is_killed_while_it_creates_or_ends_a_thread() {
    assert_correct_with_kills(&const { [main_thread(0), thread_of(0, 0), main_thread(1)] });
}

#[test]
fn a_sharer_beside_another_process() {
    assert_correct_with_kills(&const { [main_thread(0), SHARER, main_thread(1)] });
}

#[test]
fn a_sharer_that_creates_another() {
    assert_correct_with_kills(&const { [main_thread(0), SHARER, Role { creator: Some(1), ..SHARER }] });
}

#[test]
fn three_processes() {
    assert_correct_with_kills(&const { [main_thread(0), main_thread(1), main_thread(2)] });
}

#[test]
fn the_model_finds_lost_wake_ups() {
    THREADS.assert_finds(Mutation::ChosenThreadIsNotRung, properties::PROGRESS);
    THREADS.assert_finds(Mutation::SignalDoesNotRing, properties::PROGRESS);
}

#[test]
fn the_model_finds_a_dead_holder_that_nobody_replaces() {
    PROCESSES.assert_finds(Mutation::SleepsHaveNoTimeout, properties::PROGRESS);
    WITH_SHARER.assert_finds(Mutation::SleepsHaveNoTimeout, properties::PROGRESS);
}

#[test]
fn the_model_finds_two_threads_that_run_at_once() {
    PROCESSES.assert_finds(Mutation::StoppedThreadSeemsDead, properties::EXCLUSION);
}
