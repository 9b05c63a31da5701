//! What must hold in every state of the model.

use super::super::states::Holder;
use super::Scenario;
use super::host::domain_with;
use super::steps::{self, Action};
use super::world::{Phase, Thread, Wait, World, pid_of};
use stateright::Property;

pub(super) const EXCLUSION: &str = "at most one thread of a domain runs";
pub(super) const PROGRESS: &str = "a domain with a thread that can run gets one that does";

pub(super) fn all() -> Vec<Property<Scenario>> {
    vec![
        Property::always(EXCLUSION, is_exclusive),
        Property::always(PROGRESS, makes_progress),
        Property::always("no step shows a fault", |_, world: &World| world.fault.is_none()),
        Property::always("a deadlock is reported if and only if there is one", reports_deadlocks),
    ]
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Domain {
    Shared,
    OfProcess(u8),
}

/// The domain in which a thread runs, or waits to.
fn domain_of(scenario: &Scenario, world: &World, thread: usize) -> Domain {
    let process = scenario.roles[thread].process;
    if world.words.processes[usize::from(process)].is_shared || world.threads[thread].phase == Phase::Sharing {
        Domain::Shared
    } else {
        Domain::OfProcess(process)
    }
}

fn runs_in(scenario: &Scenario, world: &World, thread: usize, domain: Domain) -> bool {
    let holds_its_own = world.threads[thread].phase == Phase::Sharing;
    holds_its_own && domain == Domain::OfProcess(scenario.roles[thread].process)
        || world.threads[thread].phase.has_run() && domain_of(scenario, world, thread) == domain
}

fn is_exclusive(scenario: &Scenario, world: &World) -> bool {
    let threads = 0..scenario.roles.len();
    threads.clone().filter(|&thread| world.threads[thread].phase.has_run()).all(|thread| {
        let domain = domain_of(scenario, world, thread);
        threads.clone().all(|other| other == thread || !runs_in(scenario, world, other, domain))
    })
}

/// Whether a thread runs in `domain`. One that is stopped during its run counts, because nothing can replace it.
fn is_busy(scenario: &Scenario, world: &World, domain: Domain) -> bool {
    let holder = Holder::of(&domain_with(match domain {
        Domain::Shared => world.words.shared_holder,
        Domain::OfProcess(process) => world.words.processes[usize::from(process)].holder,
    }));
    (0..scenario.roles.len()).any(|index| {
        let thread = world.threads[index];
        runs_in(scenario, world, index, domain) || thread.is_stopped && holder == Holder::Running(thread.member.into())
    })
}

/// Whether each thread that can run soon sees some thread run in its domain, without a further signal, kill or wake-up. Steps that
/// are about to happen lead to other states, so only those without one need a look.
fn makes_progress(scenario: &Scenario, world: &World) -> bool {
    let is_about_to_step =
        |thread: &Thread| matches!(thread.phase, Phase::Created | Phase::Polling) && !thread.is_stopped;
    if world.threads.iter().any(is_about_to_step) {
        return true;
    }
    (0..scenario.roles.len()).all(|index| {
        let thread = world.threads[index];
        let waits_for_run = thread.phase.is_asleep() || thread.phase == Phase::Sharing;
        let can_run = matches!(thread.wait, Wait::None | Wait::Signalled) && !thread.is_stopped;
        !(waits_for_run && can_run) || becomes_busy(scenario, *world, index)
    })
}

/// Lets the threads that sleep with a timeout poll in turn, until one runs in the domain of `waiter`.
fn becomes_busy(scenario: &Scenario, mut world: World, waiter: usize) -> bool {
    /// Each round replaces at least one dead or stopped holder, or begins a run.
    const ROUNDS: usize = 4;
    let patient = Scenario { kills_max: 0, ..*scenario };
    for thread in (0..ROUNDS).flat_map(|_| 0..scenario.roles.len()) {
        if is_busy(scenario, &world, domain_of(scenario, &world, waiter)) {
            return true;
        }
        let action = match world.threads[thread].phase {
            _ if world.threads[thread].is_stopped => continue,
            Phase::Polling => Action::Poll,
            Phase::AsleepWithTimeout => Action::PollAfterSleep,
            Phase::Sharing => Action::PollSharedAfterSleep,
            _ => continue,
        };
        world = steps::run(&patient, &world, thread, action, 0).world();
    }
    false
}

/// The report is one word, so with several processes it need not name each of them.
fn reports_deadlocks(scenario: &Scenario, world: &World) -> bool {
    if steps::has_dead_sharer(scenario, world) {
        return true;
    }
    let is_alone = scenario.roles.iter().all(|role| role.process == 0);
    scenario.roles.iter().filter(|role| role.creator.is_none()).all(|first| {
        let threads = scenario.roles.iter().zip(&world.threads);
        let live = threads.filter(|(role, thread)| role.process == first.process && thread.phase.is_alive());
        let mut waits = live.map(|(_, thread)| thread.wait).peekable();
        if waits.peek().is_none() {
            true
        } else if world.words.deadlock == pid_of(first.process) {
            waits.all(|wait| matches!(wait, Wait::ForEver | Wait::Signalled))
        } else {
            !is_alone || !waits.all(|wait| wait == Wait::ForEver)
        }
    })
}
