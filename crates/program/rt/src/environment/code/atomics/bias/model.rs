//! A model of the three ways to use a line in a recording: by its bias, as a fenced reader, and with its lock.
//!
//! The fast path is assembly, so this repeats its steps. An announcement waits in its thread's store buffer, as on x86-64.

use stateright::{Checker, Model, Property};

const THREADS: usize = 3;

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq, Eq)]
enum Step {
    #[default]
    Announce,
    ReadBias,
    Fence,
    ReadSharing,
    Lock,
    EndSharing,
    ClearBias,
    FenceAll,
    /// Waits for the announcement of this thread to end.
    Await(usize),
    /// May make the line shared, or give it a bias.
    Update,
    Access,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
enum Holder {
    Thread(usize),
    Readers,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq, Eq)]
enum Announcement {
    #[default]
    None,
    Buffered,
    Visible,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq, Eq)]
struct User {
    step: Step,
    is_load: bool,
    /// Its event leaves the line's clock as it is, or has set that before it made the line shared.
    is_reader: bool,
    announcement: Announcement,
}

impl User {
    fn drain(&mut self) {
        if self.announcement == Announcement::Buffered {
            self.announcement = Announcement::Visible;
        }
    }
}

#[derive(Clone, Debug, Default, Hash, PartialEq, Eq)]
struct World {
    threads: [User; THREADS],
    lock: Option<usize>,
    bias: Option<Holder>,
    is_shared: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Drain(usize),
    /// A thread, and a choice for the steps that have one.
    Step(usize, u8),
}

/// The protocol, perhaps without one of its steps.
struct Protocol {
    skipped: Option<Step>,
}

impl Protocol {
    /// Makes the step of thread `index`, and returns its next one. `None` if it must wait.
    fn step(&self, world: &mut World, index: usize, choice: u8) -> Option<Step> {
        let thread = &mut world.threads[index];
        let own = Some(Holder::Thread(index));
        Some(match thread.step {
            Step::Fence if self.skipped == Some(Step::Fence) => Step::ReadSharing,
            Step::FenceAll if self.skipped == Some(Step::FenceAll) => Step::Await(0),
            Step::Announce => {
                thread.is_load = choice == 0;
                thread.announcement = Announcement::Buffered;
                Step::ReadBias
            }
            Step::ReadBias => {
                thread.is_reader = thread.is_load && world.bias == Some(Holder::Readers);
                if thread.is_reader || world.bias == own { Step::Access } else { Step::Fence }
            }
            Step::Fence => {
                thread.drain();
                Step::ReadSharing
            }
            Step::ReadSharing if thread.is_load && world.is_shared && choice == 0 => {
                thread.is_reader = true;
                Step::Access
            }
            Step::ReadSharing => {
                thread.announcement = Announcement::None;
                Step::Lock
            }
            Step::Lock if world.lock.is_some() => return None,
            Step::Lock => {
                world.lock = Some(index);
                thread.is_reader = thread.is_load && world.is_shared;
                let is_exclusive = !world.is_shared && (world.bias.is_none() || world.bias == own);
                if thread.is_reader || is_exclusive { Step::Update } else { Step::EndSharing }
            }
            Step::EndSharing => {
                world.is_shared = false;
                Step::ClearBias
            }
            Step::ClearBias => world.bias.take().map_or(Step::Await(0), |_| Step::FenceAll),
            Step::FenceAll => {
                world.threads.iter_mut().for_each(User::drain);
                Step::Await(0)
            }
            Step::Await(THREADS) => Step::Update,
            Step::Await(other) => match world.threads[other].announcement {
                Announcement::Visible => return None,
                _ => Step::Await(other + 1),
            },
            Step::Update => {
                if choice == 0 {
                    world.bias = if thread.is_reader { Some(Holder::Readers) } else { own };
                } else if choice == 1 && thread.is_load && world.bias.is_none() {
                    world.is_shared = true;
                    thread.is_reader = true;
                }
                Step::Access
            }
            Step::Access => {
                *thread = User::default();
                world.lock.take_if(|holder| *holder == index);
                Step::Announce
            }
        })
    }
}

impl Model for Protocol {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, _: &World, actions: &mut Vec<Action>) {
        for index in 0..THREADS {
            actions.push(Action::Drain(index));
            actions.extend((0..3).map(|choice| Action::Step(index, choice)));
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut world = world.clone();
        match action {
            Action::Drain(index) => world.threads[index].drain(),
            Action::Step(index, choice) => world.threads[index].step = self.step(&mut world, index, choice)?,
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        fn users(world: &World) -> impl Iterator<Item = &User> {
            world.threads.iter().filter(|thread| matches!(thread.step, Step::Update | Step::Access))
        }
        vec![
            Property::always("exclusion", |_, world| users(world).count() < 2 || users(world).all(|it| it.is_reader)),
            Property::always("progress", |protocol: &Self, world| {
                (0..THREADS).any(|index| protocol.next_state(world, Action::Step(index, 0)).is_some())
            }),
            Property::sometimes("concurrent readers", |_, world| users(world).count() == THREADS),
            Property::sometimes("a store without the lock", |_, world: &World| {
                world.lock.is_none() && users(world).any(|it| !it.is_load)
            }),
        ]
    }
}

#[test]
fn only_readers_use_a_line_at_the_same_time() {
    Protocol { skipped: None }.checker().spawn_bfs().join().assert_properties();
}

#[test]
fn both_fences_are_needed() {
    for fence in [Step::Fence, Step::FenceAll] {
        Protocol { skipped: Some(fence) }.checker().spawn_bfs().join().assert_any_discovery("exclusion");
    }
}
