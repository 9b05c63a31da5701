//! Generates C programs that mix plain and atomic accesses, and computes their races by the rules of C11.
//!
//! The threads take their steps in one fixed order, which they keep through a relaxed counter. That orders nothing, so the
//! races follow from the list of steps alone. A program uses either POSIX threads and built-in functions, or OpenMP.

use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use std::collections::BTreeSet;
use std::fmt::Write;

const THREADS: usize = 3;
/// Only the first ones get atomic accesses.
const VARIABLES: [&str; 4] = ["flag", "count", "left", "right"];
const ATOMIC_VARIABLES: usize = 2;
const LOCKS: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    Plain,
    Relaxed,
    Acquire,
    Release,
    AcqRel,
    SeqCst,
}

impl Order {
    fn acquires(self) -> bool {
        matches!(self, Self::Acquire | Self::AcqRel | Self::SeqCst)
    }

    fn releases(self) -> bool {
        matches!(self, Self::Release | Self::AcqRel | Self::SeqCst)
    }

    fn name(self) -> &'static str {
        ["", "relaxed", "acquire", "release", "acq_rel", "seq_cst"][self as usize]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Load,
    Store,
    Add,
    /// An update that needs a loop of compare-and-swap.
    Or,
}

#[derive(Clone, Copy, Debug)]
struct Access {
    variable: usize,
    kind: Kind,
    order: Order,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// A thread makes an access, perhaps under a lock.
    Accesses(usize, Access, Option<usize>),
    Barrier,
}

/// A generated program.
#[derive(Debug)]
pub(crate) struct AtomicProgram {
    pub(crate) is_openmp: bool,
    steps: Vec<Step>,
}

type Clock = [u32; THREADS];

fn join(clock: &mut Clock, other: Clock) {
    *clock = std::array::from_fn(|thread| clock[thread].max(other[thread]));
}

fn pick<T: Copy>(random: &mut TestRng, all: &[T]) -> T {
    all[random.next_u32() as usize % all.len()]
}

fn access(random: &mut TestRng, plain_loads_of_atomics: bool) -> Access {
    use Order::{AcqRel, Acquire, Plain, Relaxed, Release, SeqCst};
    let variable = pick(random, &[0, 0, 0, 1, 2, 2, 3]);
    let kind = pick(random, &[Kind::Load, Kind::Load, Kind::Load, Kind::Store, Kind::Store, Kind::Add, Kind::Or]);
    let order = match kind {
        _ if variable >= ATOMIC_VARIABLES => Plain,
        Kind::Load if plain_loads_of_atomics => pick(random, &[Plain, Relaxed, Acquire, SeqCst]),
        Kind::Load => pick(random, &[Relaxed, Acquire, Acquire, SeqCst]),
        Kind::Store => pick(random, &[Relaxed, Release, Release, SeqCst]),
        Kind::Add | Kind::Or => pick(random, &[Relaxed, Acquire, Release, AcqRel, SeqCst]),
    };
    Access { variable, kind, order }
}

impl AtomicProgram {
    /// Adds random steps, but leaves out those that would race once the program has as many racing variables as it wants.
    /// Many of the remaining accesses are then ordered by a single edge.
    pub(crate) fn of(seed: u64) -> Self {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_le_bytes());
        let random = &mut TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
        let mut program = Self { is_openmp: seed % 2 == 1, steps: Vec::new() };
        let (has_plain_loads, race_from) = (pick(random, &[true, false]), pick(random, &[10, 20, 30, usize::MAX]));
        for index in 0..60 {
            let lock = pick(random, &[None, None, None, None, None, None, Some(0), Some(1)]);
            let step = Step::Accesses(pick(random, &[0, 1, 2]), access(random, has_plain_loads), lock);
            program.steps.push(if random.next_u32().is_multiple_of(40) { Step::Barrier } else { step });
            if !program.racing().is_empty() {
                if index >= race_from {
                    break;
                }
                program.steps.pop();
            }
        }
        program
    }

    /// The variables on which the program races.
    pub(crate) fn racing(&self) -> BTreeSet<&'static str> {
        self.racing_if(|_| true)
    }

    /// Those that `ThreadSanitizer` may name. It checks the write of a read-modify-write before the same operation acquires.
    pub(crate) fn racing_for_sanitizer(&self) -> BTreeSet<&'static str> {
        self.racing_if(|kind| kind == Kind::Load)
    }

    fn racing_if(&self, acquires_first: impl Fn(Kind) -> bool) -> BTreeSet<&'static str> {
        let mut clocks: [Clock; THREADS] =
            std::array::from_fn(|thread| std::array::from_fn(|other| u32::from(other == thread)));
        let (mut released, mut locks) = ([Clock::default(); ATOMIC_VARIABLES], [Clock::default(); LOCKS]);
        let mut past: Vec<(usize, u32, Access)> = Vec::new();
        let mut racing = BTreeSet::new();
        for step in &self.steps {
            let &Step::Accesses(thread, access, lock) = step else {
                let all: Clock = std::array::from_fn(|thread| clocks[thread][thread]);
                clocks = std::array::from_fn(|thread| std::array::from_fn(|it| all[it] + u32::from(it == thread)));
                continue;
            };
            let clock = &mut clocks[thread];
            join(clock, lock.map_or_else(Clock::default, |lock| locks[lock]));
            let before = *clock;
            if access.order.acquires() && access.kind != Kind::Store {
                join(clock, released[access.variable]);
            }
            let checked = if acquires_first(access.kind) { *clock } else { before };
            let conflicts = |&(other, time, earlier): &(usize, u32, Access)| {
                earlier.variable == access.variable
                    && time > checked[other]
                    && [earlier, access].iter().any(|it| it.kind != Kind::Load)
                    && [earlier, access].iter().any(|it| it.order == Order::Plain)
            };
            racing.extend(past.iter().any(conflicts).then_some(VARIABLES[access.variable]));
            past.push((thread, clock[thread], access));
            if let Some(variable) = released.get_mut(access.variable).filter(|_| access.kind != Kind::Load) {
                // As in the detector, a relaxed store continues the releases that its thread comes after.
                let is_after = (0..THREADS).all(|other| variable[other] <= clock[other]);
                if access.kind == Kind::Store && (access.order.releases() || !is_after) {
                    *variable = Clock::default();
                }
                join(variable, if access.order.releases() { *clock } else { Clock::default() });
            }
            lock.inspect(|&lock| locks[lock] = *clock);
            clock[thread] += 1;
        }
        racing
    }

    fn statement(&self, Access { variable, kind, order }: Access) -> String {
        let (name, order_name) = (VARIABLES[variable], order.name());
        let (clause, plain) = match kind {
            Kind::Load => ("read", format!("seen = {name};")),
            Kind::Store => ("write", format!("{name} = 1;")),
            Kind::Add => ("capture", format!("seen = {name} += 2;")),
            Kind::Or => ("capture", format!("seen = {name} |= 6;")),
        };
        let constant = format!("__ATOMIC_{}", order_name.to_uppercase());
        match kind {
            _ if order == Order::Plain => plain,
            _ if self.is_openmp => format!("#pragma omp atomic {clause} {order_name}\n{plain}"),
            Kind::Load => format!("seen = __atomic_load_n(&{name}, {constant});"),
            Kind::Store => format!("__atomic_store_n(&{name}, 1, {constant});"),
            Kind::Add => format!("seen = __atomic_add_fetch(&{name}, 2, {constant});"),
            Kind::Or => format!("seen = __atomic_or_fetch(&{name}, 6, {constant});"),
        }
    }

    fn function(&self, index: usize, access: Access, lock: Option<usize>) -> String {
        let statement = self.statement(access);
        let body = match lock {
            None => statement,
            Some(lock) if self.is_openmp => format!("#pragma omp critical(lock{lock})\n{{\n{statement}\n}}"),
            Some(lock) => {
                format!("pthread_mutex_lock(&locks[{lock}]);\n{statement}\npthread_mutex_unlock(&locks[{lock}]);")
            }
        };
        format!("__attribute__((noinline)) int step{index}(void) {{\nint seen = 0;\n{body}\nreturn seen;\n}}\n")
    }

    /// The program's source.
    pub(crate) fn source(&self) -> String {
        let mut text = format!("#include <pthread.h>\n#include <sched.h>\nint {}, turn;\n", VARIABLES.join(", "));
        text.push_str(TURNS);
        let (mut calls, mut turn) = (String::new(), 0);
        for (index, step) in self.steps.iter().enumerate() {
            match *step {
                Step::Barrier if self.is_openmp => calls.push_str("#pragma omp barrier\n"),
                Step::Barrier => calls.push_str("pthread_barrier_wait(&meeting);\n"),
                Step::Accesses(thread, access, lock) => {
                    text.push_str(&self.function(index, access, lock));
                    let _ = writeln!(calls, "if (me == {thread}) take_turn({turn}, step{index});");
                    turn += 1;
                }
            }
        }
        let _ = write!(text, "void *run(void *number) {{\nlong me = (long)number;\n{calls}return 0;\n}}\n");
        text + if self.is_openmp { OPENMP_MAIN } else { POSIX_MAIN }
    }
}

const TURNS: &str = "pthread_mutex_t locks[2];
pthread_barrier_t meeting;
void take_turn(int number, int (*volatile step)(void)) {
while (__atomic_load_n(&turn, __ATOMIC_RELAXED) != number)
sched_yield();
step();
__atomic_store_n(&turn, number + 1, __ATOMIC_RELAXED);
}
";
const OPENMP_MAIN: &str = "int omp_get_thread_num(void);
int main(void) {
#pragma omp parallel num_threads(3)
run((void *)(long)omp_get_thread_num());
}
";
const POSIX_MAIN: &str = "int main(void) {
pthread_t threads[3];
pthread_barrier_init(&meeting, 0, 3);
for (long at = 0; at < 3; at++) pthread_create(&threads[at], 0, run, (void *)at);
for (long at = 0; at < 3; at++) pthread_join(threads[at], 0);
}
";
