//! Converts the tree of a random program to the text that the interpreter runs.
//!
//! The resulting program always terminates. An operation that would break the interpreter's rules is replaced or
//! dropped, so every step of shrinking gives a valid program too.

use super::program::{Acquire, Object, Op, ProcessKind};
use std::fmt::Write;

/// The maximum number of threads, chosen so that a small machine runs a case in milliseconds.
const THREADS_MAX: u32 = 24;

/// The text of `program`, with or without its data races and atomics.
pub(crate) fn text(program: &[Op], has_races: bool) -> String {
    with_races(program, if has_races { Races::Dense } else { Races::None })
}

/// What becomes of a program's updates without a lock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Races {
    None,
    /// Each is one plain update of a private cell.
    Sparse,
    Dense,
}

pub(crate) fn with_races(program: &[Op], races: Races) -> String {
    let mut writer = Writer { text: String::new(), threads: 0, races };
    writer.ops(program, &Context { may_quit: !has_processes(program), ..Context::default() });
    writer.text
}

/// The context in which an operation runs.
#[derive(Clone, Debug, Default)]
struct Context {
    /// The objects that are, or may be, held here.
    held: Vec<Object>,
    in_group: bool,
    /// Set in a thread whose creator holds an object. Such a thread must not wait for a token or a condition, since
    /// there may be no thread to supply it.
    creator_holds_object: bool,
    origin: Origin,
    /// How often the operation runs, because of enclosing loops.
    times: u32,
    processes_deep: u32,
    /// Whether the process may exit here. No child process may outlive it, because the child would be recorded only as
    /// long as the others are.
    may_quit: bool,
    /// What ends together with the current list of operations: the process, a thread, or only a body.
    end: End,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum End {
    #[default]
    Process,
    Thread,
    Body,
}

/// How the process was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Origin {
    #[default]
    Image,
    /// A fork child, whose copies of libc's locks may be locked for ever.
    Fork,
}

struct Writer {
    text: String,
    threads: u32,
    races: Races,
}

impl Context {
    fn inside(&self, object: Object) -> Context {
        let mut inner = Context { end: End::Body, ..self.clone() };
        inner.held.push(object);
        inner
    }

    fn is_free(&self) -> bool {
        self.held.is_empty()
    }

    /// Whether the rank rule allows waiting for `object` here.
    fn may_wait(&self, object: Object) -> bool {
        self.held.iter().all(|held| rank(*held) < rank(object))
    }

    fn times(&self) -> u32 {
        self.times.max(1)
    }
}

fn has_processes(ops: &[Op]) -> bool {
    ops.iter().any(|op| match op {
        Op::Process { .. } => true,
        Op::Hold { body, .. } | Op::Repeat { body, .. } | Op::Thread { body, .. } | Op::Cancelled { body, .. } => {
            has_processes(body)
        }
        Op::Group { members, .. } => members.iter().flatten().any(|segment| has_processes(segment)),
        _ => false,
    })
}

/// The rank of `object`. Read and write locks of one rwlock have the same rank.
fn rank(object: Object) -> (u8, u8) {
    match object {
        Object::Mutex(which) => (0, which),
        Object::GroupMutex => (1, 0),
        Object::SharedMutex(which) => (2, which),
        Object::Read(which) | Object::Write(which) => (3, which),
        Object::Semaphore(which) => (4, which),
        Object::Spin(which) => (5, which),
        Object::Stream => (6, 0),
    }
}

impl Writer {
    fn ops(&mut self, ops: &[Op], context: &Context) {
        for op in ops {
            self.op(op, context);
        }
        // Dying with a mutex held must be the last thing that a thread does.
        if ops.iter().any(|op| matches!(op, Op::EndHolding)) {
            match context.end {
                End::Thread => self.text.push_str("e0"),
                End::Process if context.origin == Origin::Fork => self.text.push_str("e1"),
                _ => {}
            }
        }
    }

    fn op(&mut self, op: &Op, context: &Context) {
        match op {
            Op::Hold { object, how, body } => self.hold(*object, *how, body, context),
            Op::Repeat { times, body } => {
                // Nested loops could create too many threads. Tokens need no limit here, since the interpreter counts
                // them.
                let inner = Context { times: context.times() * u32::from(*times), end: End::Body, ..context.clone() };
                if inner.times <= 24 {
                    self.braces(format_args!("I{times}"), body, &inner);
                }
            }
            Op::Thread { detached, variant, body } => self.thread(*detached, *variant, body, context),
            // No cancellation in a fork child, which may have copied the loader's state while it was loading the
            // unwinder.
            Op::Cancelled { rounds, body }
                if context.is_free() && context.origin == Origin::Image && self.reserve_threads(context, 1) =>
            {
                let inner = Context { end: End::Body, ..context.clone() };
                self.braces(format_args!("c{rounds}"), body, &inner);
            }
            Op::Cancelled { .. } => {}
            Op::Group { by_hand, members } => self.group(*by_hand, members, context),
            Op::Process { made, body } => self.process(*made, body, context),
            _ => self.simple(op, context),
        }
    }

    fn braces(&mut self, head: std::fmt::Arguments<'_>, body: &[Op], inner: &Context) {
        self.write(head);
        self.text.push('{');
        self.ops(body, inner);
        self.text.push('}');
    }

    fn write(&mut self, what: std::fmt::Arguments<'_>) {
        self.text.write_fmt(what).expect("a string takes everything");
    }

    /// Reserves `threads` more threads at this point. Returns false if that would exceed the maximum.
    fn reserve_threads(&mut self, context: &Context, threads: u32) -> bool {
        let more = threads * context.times();
        if self.threads + more > THREADS_MAX {
            return false;
        }
        self.threads += more;
        true
    }

    fn hold(&mut self, object: Object, how: Acquire, body: &[Op], context: &Context) {
        let object = if object == Object::GroupMutex && !context.in_group { Object::Mutex(0) } else { object };
        // The holder may lock again without blocking: a recursive mutex succeeds, and an error-checking mutex or a
        // write-locked rwlock returns an error.
        let again = match object {
            Object::Mutex(1 | 2) => context.held.contains(&object),
            Object::Read(which) | Object::Write(which) => context.held.contains(&Object::Write(which)),
            _ => false,
        };
        let how = if context.may_wait(object) || again { how } else { Acquire::Try };
        let inner = context.inside(object);
        match (object, how) {
            (Object::Mutex(which), Acquire::Wait) => self.braces(format_args!("L{which}"), body, &inner),
            (Object::Mutex(which), Acquire::Try) => self.braces(format_args!("l{which}"), body, &inner),
            (Object::Mutex(which), Acquire::Timed(micros)) => {
                self.braces(format_args!("t{which},{micros}"), body, &inner);
            }
            (Object::SharedMutex(which), Acquire::Wait) => self.braces(format_args!("Z{which}"), body, &inner),
            (Object::SharedMutex(which), _) => self.braces(format_args!("Y{which}"), body, &inner),
            (Object::Read(which), Acquire::Wait) => self.braces(format_args!("R{which}"), body, &inner),
            (Object::Read(which), Acquire::Try) => self.braces(format_args!("r{which}"), body, &inner),
            (Object::Read(which), Acquire::Timed(micros)) => {
                self.braces(format_args!("U{which},{micros}"), body, &inner);
            }
            (Object::Write(which), Acquire::Wait) => self.braces(format_args!("W{which}"), body, &inner),
            (Object::Write(which), Acquire::Try) => self.braces(format_args!("w{which}"), body, &inner),
            (Object::Write(which), Acquire::Timed(micros)) => {
                self.braces(format_args!("V{which},{micros}"), body, &inner);
            }
            (Object::Semaphore(which), Acquire::Wait) => self.braces(format_args!("S{which}"), body, &inner),
            (Object::Semaphore(which), Acquire::Try) => self.braces(format_args!("s{which}"), body, &inner),
            (Object::Semaphore(which), Acquire::Timed(micros)) => {
                self.braces(format_args!("z{which},{micros}"), body, &inner);
            }
            (Object::Spin(which), Acquire::Try) => self.braces(format_args!("p{which}"), body, &inner),
            (Object::Spin(which), _) => self.braces(format_args!("P{which}"), body, &inner),
            (Object::GroupMutex, _) if context.may_wait(object) => self.braces(format_args!("h"), body, &inner),
            (Object::Stream, _) if context.may_wait(object) => self.braces(format_args!("f"), body, &inner),
            (Object::GroupMutex | Object::Stream, _) => {}
        }
    }

    fn process(&mut self, made: ProcessKind, body: &[Op], context: &Context) {
        // The output of a program spawned by a fork child would interleave with the lines of other processes.
        let spawned = matches!(made, ProcessKind::Spawned);
        if !context.is_free()
            || context.processes_deep >= 2
            || (spawned && context.origin == Origin::Fork)
            || !self.reserve_threads(context, 1)
        {
            return;
        }
        let inner = Context {
            origin: if spawned { Origin::Image } else { Origin::Fork },
            processes_deep: context.processes_deep + 1,
            may_quit: !has_processes(body),
            ..Context::default()
        };
        match made {
            ProcessKind::ForkedAndLeaves => self.braces(format_args!("X0"), body, &inner),
            ProcessKind::ForkedAndExits => self.braces(format_args!("X1"), body, &inner),
            ProcessKind::Spawned => self.braces(format_args!("A"), body, &inner),
        }
    }

    fn thread(&mut self, detached: bool, variant: u8, body: &[Op], context: &Context) {
        // Whatever the holder of a spin lock does keeps another core busy.
        let spins = context.held.iter().any(|held| matches!(held, Object::Spin(_) | Object::Stream));
        if spins || !self.reserve_threads(context, 1) {
            return;
        }
        // A child process must exit with no thread running. What its other threads did between its `exit` and its end
        // would not be ordered before the parent's next action.
        let detached = detached && context.processes_deep == 0;
        let inner = Context {
            creator_holds_object: !context.is_free(),
            origin: context.origin,
            processes_deep: context.processes_deep,
            may_quit: context.may_quit,
            times: context.times,
            end: End::Thread,
            ..Context::default()
        };
        self.braces(format_args!("{}{variant}", if detached { 'd' } else { 'T' }), body, &inner);
    }

    fn group(&mut self, by_hand: bool, members: &[[Vec<Op>; 3]], context: &Context) {
        if !context.is_free() || members.is_empty() || !self.reserve_threads(context, members.len() as u32) {
            return;
        }
        let segment = Context {
            in_group: true,
            origin: context.origin,
            processes_deep: context.processes_deep,
            may_quit: context.may_quit,
            times: context.times,
            end: End::Body,
            ..Context::default()
        };
        let last = Context { end: End::Thread, ..segment.clone() };
        self.text.push('B');
        for [before, between, after] in members {
            self.text.push('{');
            self.ops(before, &segment);
            self.text.push('b');
            self.ops(between, &segment);
            self.text.push(if by_hand { 'a' } else { 'b' });
            self.ops(after, &last);
            self.text.push('}');
        }
        self.text.push(';');
    }

    fn simple(&mut self, op: &Op, context: &Context) {
        let free = context.is_free();
        let fed = free && !context.creator_holds_object;
        let spins = context.held.iter().any(|held| matches!(held, Object::Spin(_) | Object::Stream));
        match *op {
            Op::Take { condition } if fed => self.write(format_args!("C{condition}")),
            Op::Give { condition, inside } if context.may_wait(Object::Mutex(condition)) => {
                self.write(format_args!("{}{condition}", if inside { 'D' } else { 'E' }));
            }
            // The wait releases its mutex but not the other held objects, so it must be short.
            Op::WaitOnce { condition, micros } if context.may_wait(Object::Mutex(condition)) => {
                self.write(format_args!("k{condition},{micros}"));
            }
            Op::Notify { condition, all: true } => self.write(format_args!("n{condition}")),
            Op::Notify { all: false, .. } => self.text.push_str("N2"),
            Op::TakeToken if fed => self.text.push('g'),
            Op::GiveToken => self.text.push('G'),
            Op::Value(which) => self.write(format_args!("v{which}")),
            Op::Once(which) if context.may_wait(Object::Spin(0)) => self.write(format_args!("O{which}")),
            Op::Static(which) if context.may_wait(Object::Spin(0)) => self.write(format_args!("H{which}")),
            Op::Key(which) => self.write(format_args!("K{which}")),
            // A fork child may have copied the lock of `rand` in the locked state.
            Op::Random if context.origin == Origin::Image => self.text.push('q'),
            Op::Print => self.text.push('o'),
            Op::Sleep(micros) if !spins => self.write(format_args!("x0,{micros}")),
            Op::Spin(rounds) => self.write(format_args!("y{}", rounds / 4)),
            Op::UnlockNotHeld(which) if !context.held.contains(&Object::Mutex(which)) => {
                self.write(format_args!("m{which}"));
            }
            Op::Update { .. } if self.races == Races::Sparse => self.text.push_str("u0,0"),
            Op::Update { cell, rounds, is_atomic } if self.races == Races::Dense => {
                self.write(format_args!("{}{cell},{rounds}", if is_atomic { 'i' } else { 'u' }));
            }
            Op::Quit if free && context.may_quit && context.processes_deep == 0 => self.text.push('!'),
            Op::Join if free => self.text.push('J'),
            Op::TryJoin(micros) if free => self.write(format_args!("j0,{micros}")),
            _ => {}
        }
    }
}

#[test]
fn a_thread_waits_only_for_objects_of_higher_rank() {
    let inner = Op::Hold { object: Object::Mutex(3), how: Acquire::Wait, body: vec![Op::TakeToken, Op::Join] };
    let same = Op::Hold { object: Object::Mutex(5), how: Acquire::Wait, body: vec![] };
    let outer = Op::Hold { object: Object::Mutex(5), how: Acquire::Wait, body: vec![inner, same] };
    assert_eq!(text(&[outer], false), "L5{l3{}l5{}}");
}
