//! What the threads and the kernel of the model can do in each state.

use super::super::machine::{Host, Newcomer, Poll};
use super::super::states::{Holder, State};
use super::host::{Step, domain_with};
use super::world::{Entry, Fault, Phase, ProcessWords, Thread, Wait, Watch, World, tid_of};
use super::{Mutation, Scenario};
use core::fmt;
use core::sync::atomic::Ordering::Relaxed;

/// A step of a thread, or what the kernel does to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// The first thread of a process comes under the scheduler.
    Begin,
    Start,
    Poll,
    PollAfterSleep,
    PollAtDeadline,
    EndRun(State),
    Return,
    Wake(usize),
    Add(usize),
    Clone(usize),
    Refuse(usize),
    Finish,
    BeginSharing,
    PollShared,
    PollSharedAfterSleep,
    StopSharing,
    Signal,
    Stop,
    Continue,
    Kill,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Successor {
    thread: usize,
    action: Action,
    /// The number of stores after which the thread is killed.
    killed_after: Option<usize>,
    pub(super) world: World,
}

impl fmt::Display for Successor {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "thread {}: {:?}", self.thread, self.action)?;
        self.killed_after.map_or(Ok(()), |stores| write!(out, ", killed after {stores} stores"))
    }
}

pub(super) fn successors(scenario: &Scenario, world: &World, successors: &mut Vec<Successor>) {
    let mut actions = Vec::new();
    for thread in 0..scenario.roles.len() {
        let mut push = |action, killed_after, next| {
            let next = without_dead_words(scenario, next);
            if next != *world {
                successors.push(Successor { thread, action, killed_after, world: next });
            }
        };
        for (action, next) in by_kernel(scenario, world, thread).into_iter().flatten() {
            push(action, None, next);
        }
        if !world.threads[thread].is_stopped {
            possible(scenario, world, thread, &mut actions);
        }
        for action in actions.drain(..) {
            let mut choice = 0;
            loop {
                let step = run(scenario, world, thread, action, choice);
                push(action, None, step.world());
                for (stores, interrupted) in step.interrupted.take().into_iter().enumerate() {
                    push(action, Some(stores), kill(scenario, interrupted, thread));
                }
                choice += 1;
                if choice >= step.choices.get() {
                    break;
                }
            }
        }
    }
}

fn possible(scenario: &Scenario, world: &World, thread: usize, actions: &mut Vec<Action>) {
    let role = scenario.roles[thread];
    let own = world.threads[thread];
    let others = || scenario.roles.iter().zip(&world.threads).enumerate();
    let children_in =
        |phase| others().filter(move |(_, (role, child))| role.creator == Some(thread as u8) && child.phase == phase);
    let waiters = others().filter(|(_, (other, state))| other.process == role.process && state.wait != Wait::None);
    let wakes = waiters.map(|(waiter, _)| Action::Wake(waiter));
    match own.phase {
        Phase::Unborn if role.creator.is_none() => actions.push(Action::Begin),
        Phase::Created => actions.push(Action::Start),
        Phase::Polling => actions.push(Action::Poll),
        Phase::AsleepWithTimeout => actions.push(Action::PollAfterSleep),
        Phase::Running => {
            actions.extend([State::Runnable, State::InKernel, State::Waiting].map(Action::EndRun));
            actions.extend(scenario.has_signals.then_some(Action::EndRun(State::WaitingTimed)));
            actions.push(if role.is_sharer { Action::Finish } else { Action::EndRun(State::Free) });
            actions.extend(wakes);
            actions.extend(children_in(Phase::Unborn).map(|(child, _)| Action::Add(child)));
            let is_shared = world.words.processes[usize::from(role.process)].is_shared;
            if scenario.changes_domain && !is_shared {
                actions.push(Action::BeginSharing);
            } else if scenario.changes_domain && !role.is_sharer {
                actions.push(Action::StopSharing);
            }
        }
        Phase::Cloning => {
            let added = children_in(Phase::Added);
            actions.extend(added.flat_map(|(child, _)| [Action::Clone(child), Action::Refuse(child)]));
        }
        Phase::Finishing => actions.push(Action::EndRun(State::Free)),
        Phase::Executing => actions.push(Action::BeginSharing),
        Phase::Sharing => actions.extend([Action::PollShared, Action::PollSharedAfterSleep]),
        // A thread in the MPI library wakes others without a run.
        Phase::InKernel => actions.extend(wakes.chain([Action::Return])),
        Phase::Unborn | Phase::Added | Phase::Asleep | Phase::Gone => {}
    }
    if own.wait == Wait::Timed {
        actions.push(Action::PollAtDeadline);
    }
}

/// Makes one step of a thread. `choice` says which member the strategy chooses.
pub(super) fn run<'a>(scenario: &'a Scenario, world: &World, thread: usize, action: Action, choice: usize) -> Step<'a> {
    let process = scenario.roles[thread].process;
    let step = Step::new(scenario, world, process, choice);
    let member = world.threads[thread].member;
    let index = u32::from(member);
    let phase = match action {
        Action::Begin => return begin(scenario, world, thread),
        Action::Start => {
            step.member(member).tid.store(tid_of(thread), Relaxed);
            Phase::Polling
        }
        Action::Poll | Action::PollAfterSleep | Action::PollAtDeadline => poll(scenario, &step, thread, action),
        Action::EndRun(state) => end_run(&step, thread, state),
        Action::Return => Phase::Polling,
        Action::Wake(waiter) => {
            step.locked(|queue| {
                queue.wake(1, |other| other.thread.load(Relaxed) as usize == waiter);
                queue.pass_on_if_idle();
            });
            step.change(|world| world.threads[waiter].wait = Wait::None);
            return step;
        }
        Action::Add(child) => {
            add(&step, child, thread, Phase::Added);
            Phase::Cloning
        }
        Action::Clone(child) => create(scenario, &step, child),
        Action::Refuse(child) => {
            step.locked(|queue| queue.remove(world.threads[child].member.into()));
            step.change(|world| world.threads[child].phase = Phase::Gone);
            Phase::Running
        }
        Action::Finish => {
            step.change(|world| world.threads[thread].watch = Watch::Finished);
            Phase::Finishing
        }
        Action::BeginSharing => {
            step.locked(|queue| queue.begin_sharing(index));
            Phase::Sharing
        }
        Action::PollShared | Action::PollSharedAfterSleep => {
            let has_run = step.locked(|queue| queue.poll_shared(index, action == Action::PollSharedAfterSleep));
            if has_run { Phase::Running } else { Phase::Sharing }
        }
        Action::StopSharing => {
            step.locked(|queue| queue.stop_sharing(index));
            Phase::Executing
        }
        Action::Signal | Action::Stop | Action::Continue | Action::Kill => unreachable!("the kernel does that"),
    };
    step.change(|world| world.threads[thread].phase = phase);
    step
}

fn begin<'a>(scenario: &'a Scenario, world: &World, thread: usize) -> Step<'a> {
    let process = scenario.roles[thread].process;
    let mut world = *world;
    world.words.processes[usize::from(process)].is_shared = scenario.starts_shared;
    world.threads[thread].phase = Phase::Polling;
    let step = Step::new(scenario, &world, process, 0);
    add(&step, thread, thread, Phase::Polling);
    step
}

fn add(step: &Step<'_>, thread: usize, creator: usize, phase: Phase) {
    let newcomer = Newcomer { tid: tid_of(creator), thread: thread as u32, priority: 0 };
    let member = step.locked(|queue| queue.add(newcomer)).expect("the table has an entry for each thread") as u8;
    step.change(|world| world.threads[thread] = Thread { phase, member, ..Thread::default() });
}

fn create(scenario: &Scenario, step: &Step<'_>, child: usize) -> Phase {
    step.change(|world| world.threads[child].phase = Phase::Created);
    if scenario.roles[child].is_sharer {
        step.change(|world| world.threads[child].watch = Watch::Watched);
        step.member(step.world().threads[child].member).tid.store(tid_of(child), Relaxed);
        step.locked(|queue| queue.of_process().for_each(|(_, member)| step.ring(member)));
    }
    Phase::Running
}

fn end_run(step: &Step<'_>, thread: usize, state: State) -> Phase {
    // The schedule has the end of the run before the queue does.
    step.change(|world| world.threads[thread].phase = Phase::Polling);
    step.locked(|queue| queue.end_run(step.world().threads[thread].member.into(), state, |_| {}));
    step.change(|world| {
        world.threads[thread].wait = match state {
            State::Waiting => Wait::ForEver,
            State::WaitingTimed => Wait::Timed,
            _ => Wait::None,
        };
    });
    match state {
        State::InKernel => Phase::InKernel,
        State::Free => Phase::Gone,
        _ => Phase::Polling,
    }
}

fn poll(scenario: &Scenario, step: &Step<'_>, thread: usize, action: Action) -> Phase {
    let before = step.world();
    let own = before.threads[thread];
    let ends_wait = own.wait == Wait::Signalled || action == Action::PollAtDeadline;
    let poll = Poll { ends_wait, has_slept_long: action != Action::Poll };
    let (polled, needs_timeout) = step.locked(|queue| (queue.poll(own.member.into(), poll), queue.needs_timeout()));
    if polled.has_run && own.wait != Wait::None && !ends_wait && !has_dead_sharer(scenario, &before) {
        step.change(|world| world.fault = Some(Fault::RunsDuringItsWait));
    }
    if polled.has_run || ends_wait {
        step.change(|world| world.threads[thread].wait = Wait::None);
    }
    if polled.has_run {
        Phase::Running
    } else if needs_timeout && !scenario.has(Mutation::SleepsHaveNoTimeout) {
        Phase::AsleepWithTimeout
    } else {
        Phase::Asleep
    }
}

/// The death of a sharer may end any futex wait.
pub(super) fn has_dead_sharer(scenario: &Scenario, world: &World) -> bool {
    scenario.roles.iter().zip(&world.threads).any(|(role, thread)| role.is_sharer && thread.phase == Phase::Gone)
}

fn by_kernel(scenario: &Scenario, world: &World, thread: usize) -> [Option<(Action, World)>; 3] {
    let own = world.threads[thread];
    if !own.phase.is_alive() {
        return [None; 3];
    }
    let may_be_signalled = scenario.has_signals && (own.phase.is_asleep() || own.phase == Phase::Polling);
    let may_stop = scenario.has_stops && !world.threads.iter().any(|other| other.is_stopped);
    let stop = if own.is_stopped { Action::Continue } else { Action::Stop };
    [
        may_be_signalled.then(|| (Action::Signal, signal(scenario, *world, thread))),
        (may_stop || own.is_stopped).then(|| (stop, set_stopped(scenario, *world, thread, !own.is_stopped))),
        (world.kills < scenario.kills_max).then(|| (Action::Kill, kill(scenario, *world, thread))),
    ]
}

/// A signal for a thread in a blocking call only makes that return, and one for a running thread changes nothing here.
fn signal(scenario: &Scenario, mut world: World, thread: usize) -> World {
    if world.threads[thread].wait != Wait::None {
        world.threads[thread].wait = Wait::Signalled;
    }
    if !scenario.has(Mutation::SignalDoesNotRing) {
        world.threads[thread].phase = Phase::Polling;
    }
    world
}

fn set_stopped(scenario: &Scenario, mut world: World, thread: usize, is_stopped: bool) -> World {
    let target = scenario.roles[thread];
    for (index, role) in scenario.roles.iter().enumerate() {
        let is_sibling = role.process == target.process && !role.is_sharer && !target.is_sharer;
        if index == thread || is_sibling {
            world.threads[index].is_stopped = is_stopped && world.threads[index].phase.is_alive();
        }
    }
    world
}

/// Kills a sharer alone, and any other thread with its whole process.
fn kill(scenario: &Scenario, mut world: World, thread: usize) -> World {
    let victim = scenario.roles[thread];
    let before = world.threads[thread];
    world.kills += 1;
    for (role, other) in scenario.roles.iter().zip(&mut world.threads) {
        if role.process != victim.process {
            continue;
        }
        if !victim.is_sharer {
            *other = Thread { phase: Phase::Gone, ..Thread::default() };
        } else if before.watch != Watch::Finished && other.wait != Wait::None {
            // It may hold the futex.
            other.wait = Wait::None;
        }
    }
    if victim.is_sharer {
        let is_in_run = matches!(before.phase, Phase::Running | Phase::Cloning);
        let watch = if is_in_run { Watch::KilledInRun } else { before.watch };
        world.threads[thread] = Thread { phase: Phase::Gone, member: before.member, watch, ..Thread::default() };
    }
    world
}

/// Clears the words that nothing will read again, so that states which differ only in those are explored once.
fn without_dead_words(scenario: &Scenario, mut world: World) -> World {
    for process in 0..world.words.processes.len() {
        let mut threads = scenario.roles.iter().zip(&world.threads);
        if !threads.any(|(role, thread)| usize::from(role.process) == process && thread.phase.is_alive()) {
            world.words.processes[process] = ProcessWords::default();
        }
    }
    for thread in &mut world.threads {
        if thread.phase == Phase::Gone && thread.watch == Watch::None {
            thread.member = 0;
        }
    }
    for index in 0..world.words.used {
        let is_holder = |word| Holder::of(&domain_with(word)).index() == Some(index.into());
        if world.words.entries[usize::from(index)].state == State::Free as u8
            && !is_holder(world.words.shared_holder)
            && !world.words.processes.iter().any(|process| is_holder(process.holder))
            && !world.threads.iter().any(|thread| thread.watch != Watch::None && thread.member == index)
        {
            world.words.entries[usize::from(index)] = Entry::default();
        }
    }
    world
}
