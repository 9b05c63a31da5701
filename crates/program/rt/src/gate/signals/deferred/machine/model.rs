//! Explores every order in which a few signals, the timer and the thread can act on the [`Machine`].
//!
//! The thread blocks and unblocks signals without an operation, reaches operations and ticks, and leaves its start
//! routine. Its handlers do all of that too, and return or leave by a jump.

mod linux;

use super::{FIRST_QUEUED, Kernel, Machine, Origin, Place};
use linux::{Instance, Linux};
use relive_sys::linux::signal::bit;
use stateright::{Checker, Model, Property};
use std::collections::VecDeque;

const STANDARD: u32 = 10;
const OTHER: u32 = 12;
const QUEUED: u32 = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Frame {
    /// The runtime delivers this many more signals at an operation.
    Batch(usize),
    /// The runtime has taken this signal, and is about to run its handler.
    Taken(Instance),
    /// A handler of the program, with the mask that its return restores.
    Handler(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Send(u32, Origin),
    Arrive(Place),
    /// The thread, which has left its start routine, leaves the arriving signal to the others.
    ArriveAtExit,
    /// The timer expires. The thread has had a processor, or not.
    Expire {
        has_run: bool,
    },
    Block(u32),
    Unblock(u32),
    Operation,
    Tick,
    /// The runtime goes on with the innermost frame, or a handler returns.
    Continue,
    Jump,
    Finish,
    /// Another thread takes a signal of the process.
    Steal(u32),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct World {
    machine: Machine<VecDeque<Instance>>,
    linux: Linux,
    stack: Vec<Frame>,
    /// The number of signals sent so far, and of real-time ones among them.
    sent: usize,
    sent_queued: u8,
    /// The standard signals that have been sent since their handler last began.
    owed: u64,
    /// The real-time signals whose handlers have begun, in that order.
    handled: Vec<u8>,
    mask_changes: u8,
    /// How often the timer has expired while the thread waited for a processor.
    idle_expiries: u8,
    fault: Option<&'static str>,
}

/// The size of an exploration.
struct Scenario {
    /// The signals, in the order in which they are sent.
    sends: Vec<(u32, Origin)>,
    mask_changes_max: u8,
    may_finish: bool,
}

impl World {
    fn is_in_runtime(&self) -> bool {
        matches!(self.stack.last(), Some(Frame::Batch(_) | Frame::Taken(_)))
    }

    /// The instances of the program's signals whose handlers have yet to begin.
    fn outstanding(&self) -> Vec<Instance> {
        let taken = self.stack.iter().filter_map(|frame| if let Frame::Taken(it) = frame { Some(it) } else { None });
        let all = self.linux.instances().chain(&self.machine.waiting).chain(taken);
        all.filter(|signal| signal.origin != Origin::Timer).copied().collect()
    }

    fn note_handled(&mut self, signal: Instance) {
        self.owed &= !bit(signal.number);
        if signal.number >= FIRST_QUEUED {
            self.handled.push(signal.order);
        }
    }

    fn begin_handler(&mut self, signal: Instance) {
        if self.linux.mask & bit(signal.number) != 0 {
            self.fault = Some("a handler ran while its signal was blocked");
        }
        self.note_handled(signal);
        self.stack.push(Frame::Handler(self.linux.mask));
        self.linux.mask |= bit(signal.number);
    }

    fn send(&mut self, number: u32, origin: Origin) {
        let is_queued = number >= FIRST_QUEUED;
        let signal = Instance { number, origin, order: if is_queued { self.sent_queued } else { 0 } };
        self.sent += 1;
        if is_queued {
            self.sent_queued += 1;
        } else {
            self.owed |= bit(number);
        }
        if origin == Origin::ToThread {
            self.linux.queue_to_thread(&signal);
        } else {
            self.linux.queue_to_process(&signal);
        }
    }

    fn dequeue_deliverable(&mut self) -> Instance {
        let number = self.linux.deliverable().expect("a signal arrives");
        self.linux.take_pending(number).expect("it is pending")
    }

    fn arrive(&mut self, place: Place) {
        let signal = self.dequeue_deliverable();
        let has_run = self.linux.timer.is_some_and(|timer| timer.has_run);
        let is_timer = signal.origin == Origin::Timer;
        let to_run = if is_timer {
            self.machine.timer_expired(&mut self.linux, signal.number, place)
        } else {
            self.machine.defer(&mut self.linux, signal, place == Place::UserCode)
        };
        let Some(to_run) = to_run else { return };
        if place == Place::Unfit || to_run.number != signal.number {
            self.fault = Some("a handler ran in the runtime, or on another signal's frame");
        }
        if is_timer && place == Place::UserCode && !has_run {
            self.fault = Some("the timeout passed while the thread waited for a processor");
        }
        self.begin_handler(to_run);
    }

    fn go_on(&mut self) {
        match self.stack.pop().expect("a frame") {
            Frame::Batch(0) => self.machine.handler_returned(),
            Frame::Batch(left) => {
                if let Some(signal) = self.machine.take_in_batch(&mut self.linux) {
                    self.stack.extend([Frame::Batch(left - 1), Frame::Taken(signal)]);
                }
            }
            Frame::Taken(signal) => self.begin_handler(signal),
            Frame::Handler(mask) => {
                self.linux.mask = mask;
                self.machine.handler_returned();
            }
        }
    }

    /// Leaves all handlers as `siglongjmp` does.
    fn jump(&mut self) {
        let outermost =
            self.stack.iter().find_map(|frame| if let Frame::Handler(it) = frame { Some(*it) } else { None });
        self.linux.mask = outermost.expect("a handler runs");
        self.stack.clear();
    }

    fn apply(&mut self, action: Action) {
        match action {
            Action::Send(number, origin) => self.send(number, origin),
            Action::Arrive(place) => self.arrive(place),
            Action::ArriveAtExit => {
                let signal = self.dequeue_deliverable();
                assert!(self.machine.leave_to_others(&mut self.linux, &signal));
            }
            Action::Expire { has_run } => {
                self.idle_expiries += u8::from(!has_run);
                self.linux.timer.as_mut().expect("a timer").has_run = has_run;
                self.linux.expire_timer();
            }
            Action::Block(number) | Action::Unblock(number) => {
                self.mask_changes += 1;
                self.linux.mask ^= bit(number);
            }
            Action::Operation => self.stack.push(Frame::Batch(self.machine.begin_batch(&mut self.linux))),
            Action::Tick => self.stack.extend(self.machine.take_at_tick(&mut self.linux).map(Frame::Taken)),
            Action::Continue => self.go_on(),
            Action::Jump => self.jump(),
            Action::Finish => self.linux.is_finished = true,
            Action::Steal(number) => {
                let signal = linux::dequeue(&mut self.linux.of_process, number).expect("it is pending");
                self.note_handled(signal);
            }
        }
    }
}

impl Scenario {
    fn arrivals(world: &World, number: u32, actions: &mut Vec<Action>) {
        actions.push(Action::Arrive(Place::Unfit));
        if !world.is_in_runtime() {
            actions.extend([Action::Arrive(Place::UserCode), Action::Arrive(Place::Blocked)]);
        }
        let arriving = world.linux.instances().find(|signal| signal.number == number);
        if world.linux.is_finished && arriving.is_some_and(|signal| signal.origin == Origin::ToProcess) {
            // The handler of a signal that has been taken does not wait for the other threads.
            if !matches!(world.stack.last(), Some(Frame::Taken(taken)) if taken.number == number) {
                actions.push(Action::ArriveAtExit);
            }
        }
    }

    fn actions_of_program(&self, world: &World, actions: &mut Vec<Action>) {
        if world.machine.needs_batch() {
            actions.push(Action::Operation);
        }
        if world.machine.is_due() {
            actions.push(Action::Tick);
        }
        if !world.stack.is_empty() {
            actions.push(Action::Jump);
        } else if self.may_finish && !world.linux.is_finished {
            actions.push(Action::Finish);
        }
        if world.mask_changes < self.mask_changes_max {
            for &(number, _) in &self.sends {
                let is_blocked = world.linux.mask & bit(number) != 0;
                actions.push(if is_blocked { Action::Unblock(number) } else { Action::Block(number) });
            }
        }
    }
}

impl Model for Scenario {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World {
            machine: Machine::new(VecDeque::new()),
            linux: Linux::default(),
            stack: Vec::new(),
            sent: 0,
            sent_queued: 0,
            owed: 0,
            handled: Vec::new(),
            mask_changes: 0,
            idle_expiries: 0,
            fault: None,
        }]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        actions.extend(self.sends.get(world.sent).map(|&(number, origin)| Action::Send(number, origin)));
        if let Some(timer) = world.linux.timer.filter(|timer| timer.is_set) {
            actions.push(Action::Expire { has_run: true });
            if !timer.has_run && world.idle_expiries == 0 {
                actions.push(Action::Expire { has_run: false });
            }
        }
        if self.may_finish {
            actions.extend(world.linux.of_process.first().map(|signal| Action::Steal(signal.number)));
        }
        if let Some(number) = world.linux.deliverable() {
            return Self::arrivals(world, number, actions);
        }
        if !world.stack.is_empty() {
            actions.push(Action::Continue);
        }
        if !world.is_in_runtime() {
            self.actions_of_program(world, actions);
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut next = world.clone();
        next.apply(action);
        Some(next)
    }

    /// A handler that leaves its signal to others over and over could nest operations without end.
    fn within_boundary(&self, world: &World) -> bool {
        world.stack.len() <= 2 * self.sends.len() + 1
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("the state is as the table says", |_, world: &World| world.machine.is_consistent()),
            Property::always("handlers run only where they may", |_, world: &World| world.fault.is_none()),
            Property::always("no standard signal is lost", |_, world: &World| {
                let outstanding = world.outstanding().iter().fold(0, |mask, signal| mask | bit(signal.number));
                world.owed & !outstanding == 0
            }),
            Property::always("each real-time signal is handled once", |_, world: &World| {
                let queued = world.outstanding().into_iter().filter(|signal| signal.number >= FIRST_QUEUED);
                let mut orders: Vec<u8> = queued.map(|signal| signal.order).chain(world.handled.clone()).collect();
                orders.sort_unstable();
                orders.into_iter().eq(0..world.sent_queued)
            }),
            Property::always("real-time signals keep their order", |scenario: &Self, world: &World| {
                scenario.may_finish || world.handled.is_sorted()
            }),
            Property::always("a deferral ends without an operation", |_, world: &World| {
                let Some(timer) = world.linux.timer else { return world.machine.waiting.is_empty() };
                let has_expired = |signal: &Instance| signal.origin == Origin::Timer && signal.number == timer.number;
                timer.is_set || world.linux.instances().any(has_expired)
            }),
            Property::always(
                "no marker stays pending, nor a timer's signal that could swallow another",
                |_, world: &World| {
                    let blocked = world.linux.instances().filter(|signal| world.linux.mask & bit(signal.number) != 0);
                    let is_waiting = |number| world.machine.waiting.iter().any(|signal| signal.number == number);
                    blocked.into_iter().all(|signal| match signal.origin {
                        Origin::Marker => false,
                        Origin::Timer => signal.number >= FIRST_QUEUED || is_waiting(signal.number),
                        Origin::ToThread | Origin::ToProcess => true,
                    })
                },
            ),
            Property::sometimes("all signals are handled", |scenario: &Self, world: &World| {
                world.sent == scenario.sends.len() && world.outstanding().is_empty()
            }),
        ]
    }
}

fn explore(numbers: &[(u32, Origin)], may_finish: bool) {
    let is_long = std::env::var_os("RELIVE_LONG").is_some();
    let scenario = Scenario { sends: numbers.to_vec(), mask_changes_max: if is_long { 4 } else { 2 }, may_finish };
    scenario.checker().spawn_bfs().join().assert_properties();
}

#[test]
fn standard_signals_are_merged_but_never_lost() {
    explore(&[(STANDARD, Origin::ToThread), (OTHER, Origin::ToProcess), (STANDARD, Origin::ToProcess)], false);
    explore(&[(STANDARD, Origin::ToProcess), (STANDARD, Origin::ToThread), (STANDARD, Origin::ToThread)], false);
}

#[test]
fn real_time_signals_are_handled_once_and_in_order() {
    explore(&[(QUEUED, Origin::ToThread); 3], false);
    explore(&[(QUEUED, Origin::ToProcess); 3], false);
    let queued = (QUEUED, Origin::ToThread);
    explore(&[(STANDARD, Origin::ToProcess), queued, queued], false);
}

#[test]
fn a_thread_that_exits_loses_no_signal_of_its_process() {
    explore(&[(STANDARD, Origin::ToProcess), (STANDARD, Origin::ToProcess)], true);
    explore(&[(QUEUED, Origin::ToProcess), (QUEUED, Origin::ToProcess)], true);
}
