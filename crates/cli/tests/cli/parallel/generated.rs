//! Generates race-free programs in C, C++ and Rust whose threads share nothing but atomic variables.
//!
//! Each thread mixes all that it loads into a number that the program prints, so one load that a replay does not order
//! changes the output. Branches often do nearly the same, which invites a compiler to merge their accesses.

use std::fmt::Write;

const THREADS: usize = 3;
const ROUNDS: usize = 300;
/// The threads wait for each other after this many rounds. On a busy machine each would otherwise do all its rounds alone.
const ROUNDS_PER_MEETING: usize = 100;
/// The width of each variable in bits.
const VARIABLES: [u32; 6] = [64, 8, 32, 16, 64, 32];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    /// `<stdatomic.h>`
    C,
    /// Plain assignments to `_Atomic` variables.
    ImplicitC,
    /// The compiler's builtins on ordinary variables, behind macros.
    Builtins,
    Cpp,
    Rust,
}

struct Generator {
    dialect: Dialect,
    state: u64,
}

impl Generator {
    fn below(&mut self, limit: usize) -> usize {
        self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.state >> 33) as usize % limit
    }

    fn variable(&self, number: usize) -> String {
        format!("s{}v{number}", if self.dialect == Dialect::Rust { "." } else { "->" })
    }

    /// A memory order: relaxed, `middle`, or sequentially consistent.
    fn order(&mut self, middle: &str) -> String {
        let name = ["relaxed", middle, middle, "seq_cst"][self.below(4)];
        match self.dialect {
            Dialect::C | Dialect::ImplicitC => format!("memory_order_{name}"),
            Dialect::Cpp => format!("std::memory_order_{name}"),
            Dialect::Builtins => format!("__ATOMIC_{}", name.to_uppercase()),
            Dialect::Rust => name.split('_').map(|part| part[..1].to_uppercase() + &part[1..]).collect(),
        }
    }

    fn load(&mut self, number: usize) -> String {
        let (variable, order) = (self.variable(number), self.order("acquire"));
        match self.dialect {
            Dialect::C => format!("atomic_load_explicit(&{variable}, {order})"),
            Dialect::ImplicitC => variable,
            Dialect::Builtins => format!("GET({variable}, {order})"),
            Dialect::Cpp => format!("{variable}.load({order})"),
            Dialect::Rust => format!("({variable}.load({order}) as u64)"),
        }
    }

    fn store(&mut self, number: usize, value: &str) -> String {
        let (variable, order) = (self.variable(number), self.order("release"));
        match self.dialect {
            Dialect::C => format!("atomic_store_explicit(&{variable},\n{value}, {order});"),
            Dialect::ImplicitC => format!("{variable} =\n{value};"),
            Dialect::Builtins => format!("SET({variable}, {value}, {order});"),
            Dialect::Cpp => format!("{variable}.store({value}, {order});"),
            Dialect::Rust => format!("{variable}.store(({value}) as _, {order});"),
        }
    }

    /// With its result in use, `or` and `xor` become a loop, and adding 0 may become a load.
    fn change(&mut self, number: usize) -> String {
        let (operation, operand) = [("add", 0), ("add", 3), ("or", 5), ("xor", 9), ("or", 0)][self.below(5)];
        let (variable, order) = (self.variable(number), self.order("acq_rel"));
        match self.dialect {
            Dialect::C | Dialect::ImplicitC => {
                format!("atomic_fetch_{operation}_explicit(&{variable}, {operand}, {order})")
            }
            Dialect::Builtins => format!("__atomic_fetch_{operation}(&{variable}, {operand}, {order})"),
            Dialect::Cpp => format!("{variable}.fetch_{operation}({operand}, {order})"),
            Dialect::Rust => format!("({variable}.fetch_{operation}({operand}, {order}) as u64)"),
        }
    }

    fn simple(&mut self, kind: usize, number: usize) -> String {
        match kind {
            0 | 1 => format!("h = mix(h, {});", self.load(number)),
            2 => self.store(number, "h >> 9"),
            3 => {
                let constant = self.below(4).to_string();
                self.store(number, &constant)
            }
            4 => format!("h = mix(h, {});", self.change(number)),
            5 => {
                let sum = format!("{} + 1", self.load(number));
                self.store(number, &sum)
            }
            _ => format!("if ({} == {}) {{ h = mix(h, 7); }}", self.load(number), self.below(3)),
        }
    }

    fn statement(&mut self, depth: usize) -> String {
        let (kind, number) = (self.below(7), self.below(VARIABLES.len()));
        let test = format!("if ((h >> {}) % 2 == 1)", 20 + self.below(30));
        match self.below(if depth == 0 { 1 } else { 5 }) {
            0 => self.simple(kind, number),
            1 => format!("{test} {{\n{}\n}} else {{\n{}\n}}", self.block(depth - 1), self.block(depth - 1)),
            shape => {
                let other = if self.below(2) == 0 { number } else { self.below(VARIABLES.len()) };
                let same = [self.simple(kind, number), self.simple(kind, other)];
                let own = [self.block(depth - 1), "h = mix(h, 1);".to_owned()];
                let [first, second] = if shape == 2 { [&same, &own] } else { [&own, &same] };
                format!("{test} {{\n{}\n{}\n}} else {{\n{}\n{}\n}}", first[0], second[0], first[1], second[1])
            }
        }
    }

    fn block(&mut self, depth: usize) -> String {
        (0..=self.below(3)).map(|_| self.statement(depth)).collect::<Vec<_>>().join("\n")
    }

    /// The loop of one thread.
    fn rounds(&mut self) -> String {
        let body = (0..5).map(|_| self.statement(2)).collect::<Vec<_>>().join("\n");
        let meeting = format!("if (round % {ROUNDS_PER_MEETING} == 0) {{\n{}\n}}", self.meeting());
        match self.dialect {
            Dialect::Rust => format!("for round in 0..{ROUNDS} {{\n{meeting}\n{body}\n}}"),
            _ => format!("for (int round = 0; round < {ROUNDS}; round++) {{\n{meeting}\n{body}\n}}"),
        }
    }

    /// Spins until all threads have reached this round. Each of its loads goes into the thread's number too.
    fn meeting(&self) -> String {
        let (arrives, arrived) = match self.dialect {
            Dialect::C | Dialect::ImplicitC => ("atomic_fetch_add(&s->arrived, 1)", "atomic_load(&s->arrived)"),
            Dialect::Builtins => {
                ("__atomic_fetch_add(&s->arrived, 1, __ATOMIC_SEQ_CST)", "GET(s->arrived, __ATOMIC_SEQ_CST)")
            }
            Dialect::Cpp => ("s->arrived.fetch_add(1)", "s->arrived.load()"),
            Dialect::Rust => ("s.arrived.fetch_add(1, SeqCst)", "s.arrived.load(SeqCst)"),
        };
        format!("{arrives};\nwhile ({arrived} < {THREADS} * (round / {ROUNDS_PER_MEETING} + 1)) {{ h = mix(h, 5); }}")
    }

    fn in_c(&mut self) -> String {
        let mut text = String::from(match self.dialect {
            Dialect::Cpp => "#include <atomic>\n#define OF(type) std::atomic<type>\n",
            Dialect::Builtins => {
                "#define OF(type) type\n#define GET(it, order) __atomic_load_n(&(it), order)\n\
                 #define SET(it, value, order) __atomic_store_n(&(it), value, order)\n"
            }
            _ => "#include <stdatomic.h>\n#define OF(type) _Atomic(type)\n",
        });
        text += "#include <pthread.h>\n#include <stdint.h>\n#include <stdio.h>\n#include <stdlib.h>\nstruct shared {\n";
        for (number, bits) in VARIABLES.iter().enumerate() {
            writeln!(text, "OF(uint{bits}_t) v{number};").unwrap();
        }
        text += "OF(int) arrived;\n";
        text +=
            "};\nstatic uint64_t mix(uint64_t h, uint64_t value) { return (h ^ value) * 0x9E3779B97F4A7C15u + 1; }\n";
        writeln!(text, "static pthread_barrier_t start;").unwrap();
        for thread in 1..THREADS {
            let start = "struct shared *s = (struct shared *)argument;\npthread_barrier_wait(&start);";
            let rounds = self.rounds();
            writeln!(text, "static void *run{thread}(void *argument) {{\nuint64_t h = {thread};\n{start}\n{rounds}")
                .unwrap();
            text += "return (void *)h;\n}\n";
        }
        text += "int main(void) {\nuint64_t h = 0;\n";
        text += [
            "static struct shared all;\nstruct shared *s = &all;\n",
            "struct shared all = {};\nstruct shared *s = &all;\n",
            "struct shared *s = (struct shared *)calloc(1, sizeof *s);\n",
        ][self.below(3)];
        writeln!(text, "pthread_t threads[{THREADS}];\npthread_barrier_init(&start, 0, {THREADS});").unwrap();
        for thread in 1..THREADS {
            writeln!(text, "pthread_create(&threads[{thread}], 0, run{thread}, s);").unwrap();
        }
        writeln!(text, "pthread_barrier_wait(&start);\n{}", self.rounds()).unwrap();
        writeln!(text, "for (int thread = 1; thread < {THREADS}; thread++) {{").unwrap();
        text + "void *result;\npthread_join(threads[thread], &result);\nh = mix(h, (uint64_t)result);\n}\n\
                printf(\"%lx\\n\", h);\n}\n"
    }

    fn in_rust(&mut self) -> String {
        let mut text = String::from("#![allow(unused)]\nuse std::sync::atomic::{*, Ordering::*};\nstruct Shared {\n");
        for (number, bits) in VARIABLES.iter().enumerate() {
            writeln!(text, "v{number}: AtomicU{bits},").unwrap();
        }
        text += "arrived: AtomicI32,\n}\nconst NEW: Shared = Shared {\narrived: AtomicI32::new(0),\n";
        for (number, bits) in VARIABLES.iter().enumerate() {
            writeln!(text, "v{number}: AtomicU{bits}::new(0),").unwrap();
        }
        text +=
            "};\nfn mix(h: u64, value: u64) -> u64 { (h ^ value).wrapping_mul(0x9E3779B97F4A7C15).wrapping_add(1) }\n";
        text += "fn main() {\n";
        text += [
            "static ALL: Shared = NEW;\nlet s = &ALL;\n",
            "let all = NEW;\nlet s = &all;\n",
            "let s = &*Box::leak(Box::new(NEW));\n",
        ][self.below(3)];
        writeln!(text, "let start = &std::sync::Barrier::new({THREADS});\nstd::thread::scope(|scope| {{").unwrap();
        for thread in 1..THREADS {
            let rounds = self.rounds();
            writeln!(
                text,
                "let thread{thread} = scope.spawn(move || {{\nlet mut h = {thread}u64;\nstart.wait();\n{rounds}\nh }});"
            )
            .unwrap();
        }
        writeln!(text, "let mut h = 0u64;\nstart.wait();\n{}", self.rounds()).unwrap();
        for thread in 1..THREADS {
            writeln!(text, "h = mix(h, thread{thread}.join().unwrap());").unwrap();
        }
        text + "println!(\"{h:x}\");\n});\n}\n"
    }
}

pub(super) fn program(dialect: Dialect, seed: u64) -> String {
    let mut generator = Generator { dialect, state: seed };
    if dialect == Dialect::Rust { generator.in_rust() } else { generator.in_c() }
}
