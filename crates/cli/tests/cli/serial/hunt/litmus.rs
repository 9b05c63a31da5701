//! Compares the outcomes of small programs under delayed stores with the abstract machine of x86-TSO (Sewell et al. 2010).
//!
//! A program is its threads, separated by `|`. `x1` stores 1 in `x`, `x?` loads it, `x!1` exchanges it for 1, `F` is `mfence`,
//! and `L` is a locked instruction on the stack. `x`, `y` and `z` are adjacent bytes, and `w1` stores to `x` and `y` at once.
//! An outcome is the digits of all loads in the order of the text, then `/` and the final memory.

use super::succeeds;
use relive_testing::repetitions;
use relive_testing::rng::Rng;
use relive_testing::sandbox::Sandbox;
use std::collections::{BTreeSet, VecDeque};
use std::fmt::Write;

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Processor {
    done: usize,
    buffer: VecDeque<[u8; 2]>,
    loaded: Vec<u8>,
}

fn cell(name: u8) -> usize {
    usize::from(name.saturating_sub(b'x'))
}

fn stored(mut memory: [u8; 3], [name, value]: [u8; 2]) -> [u8; 3] {
    memory[cell(name)..=cell(name) + usize::from(name == b'w')].fill(value);
    memory
}

impl Processor {
    /// Executes the next instruction, if there is one that need not wait for the buffer.
    fn execute(&mut self, code: &str, memory: &mut [u8; 3]) -> Option<()> {
        match *code.split_whitespace().nth(self.done)?.as_bytes() {
            [name, b'?'] => self.loaded.push(self.buffer.iter().copied().fold(*memory, stored)[cell(name)]),
            [name, value] => self.buffer.push_back([name, value]),
            _ if !self.buffer.is_empty() => return None,
            [name, b'!', value] => self.loaded.push(std::mem::replace(&mut memory[cell(name)], value)),
            _ => {}
        }
        self.done += 1;
        Some(())
    }
}

fn allowed(program: &str) -> BTreeSet<String> {
    let mut open = vec![(vec![Processor::default(); program.split('|').count()], *b"000")];
    let mut seen = BTreeSet::new();
    let mut outcomes = BTreeSet::new();
    while let Some((processors, memory)) = open.pop() {
        if !seen.insert((processors.clone(), memory)) {
            continue;
        }
        let before = open.len();
        for (index, code) in program.split('|').enumerate() {
            let mut next = (processors.clone(), memory);
            open.extend(next.0[index].execute(code, &mut next.1).map(|()| next));
            let mut drained = processors.clone();
            open.extend(drained[index].buffer.pop_front().map(|store| (drained, stored(memory, store))));
        }
        if open.len() == before {
            let loads = processors.into_iter().flat_map(|it| it.loaded);
            outcomes.insert(loads.chain(*b"/").chain(memory).map(char::from).collect());
        }
    }
    outcomes
}

/// The threads wait for each other by yielding, so that each has a rival when it begins.
const HARNESS: &str = r#"#include <pthread.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
static _Alignas(8) volatile char memory[4];
static char loaded[32];
static _Atomic int absent;
static void meet(void) { for (absent--; absent > 0;) sched_yield(); }
static void run(int number, int count, void *(**code)(void *)) {
    pthread_t threads[4];
    memset(loaded, 0, sizeof loaded);
    memory[0] = memory[1] = memory[2] = '0';
    absent = count;
    for (int n = 0; n < count; n++) pthread_create(&threads[n], 0, code[n], 0);
    for (int n = 0; n < count; n++) pthread_join(threads[n], 0);
    printf("%d %s/%s\n", number, loaded, memory);
}
"#;

fn source(programs: &[&str]) -> String {
    let mut text = HARNESS.to_owned();
    let mut calls = String::new();
    for (number, program) in programs.iter().enumerate() {
        let mut slots = 0..;
        let mut load = |value: String| format!("loaded[{}] = {value};", slots.next().unwrap());
        let mut names = Vec::new();
        for code in program.split('|') {
            let statements = code.split_whitespace().map(|word| match *word.as_bytes() {
                [name, b'?'] => load(format!("memory[{}]", cell(name))),
                [b'w', value] => format!("*(volatile short *)memory = {value} * 257;"),
                [name, value] => format!("memory[{}] = {value};", cell(name)),
                [name, _, value] => load(format!("__sync_lock_test_and_set(memory + {}, {value})", cell(name))),
                [b'F'] => "asm volatile(\"mfence\" ::: \"memory\");".to_owned(),
                _ => "asm volatile(\"lock orq $0, (%%rsp)\" ::: \"memory\");".to_owned(),
            });
            let name = format!("thread_{number}_{}", names.len());
            writeln!(text, "void *{name}(void *it) {{ meet(); {} return it; }}", statements.collect::<String>())
                .unwrap();
            names.push(name);
        }
        writeln!(calls, "run({number}, {}, (void *(*[])(void *)){{ {} }});", names.len(), names.join(", ")).unwrap();
    }
    format!("{text}int main(void) {{ for (int round = 0; round < 3; round++) {{ {calls} }} }}\n")
}

/// The outcomes of each program in at least so many recordings. Each must replay, and the model must allow each outcome.
/// Further seeds search for the outcomes that begin as `wanted` says; the rarest comes in about one recording of twenty.
fn observed(programs: &[&str], flags: &[&str], runs: usize, wanted: &[&str]) -> Vec<BTreeSet<String>> {
    const RUNS_MAX: usize = 400;
    let sandbox = Sandbox::new();
    sandbox.build_with("program", &source(programs), flags);
    let mut outcomes = vec![BTreeSet::<String>::new(); programs.len()];
    for (run, seed) in (8..).step_by(16).take(RUNS_MAX).enumerate() {
        let has_all = wanted.iter().zip(&outcomes).all(|(start, seen)| seen.iter().any(|it| it.starts_with(start)));
        if run >= runs && has_all {
            break;
        }
        let recorded = succeeds(&sandbox, &format!("$RELIVE record --chaos --seed {seed} ./program")).stdout;
        assert_eq!(succeeds(&sandbox, "$RELIVE replay").stdout, recorded, "seed {seed}");
        for (number, outcome) in recorded.lines().map(|line| line.split_once(' ').unwrap()) {
            outcomes[number.parse::<usize>().unwrap()].insert(outcome.to_owned());
        }
    }
    for (program, seen) in programs.iter().zip(&outcomes) {
        let allowed = allowed(program);
        assert!(
            !seen.is_empty() && seen.is_subset(&allowed),
            "{program}: {:?}",
            seen.difference(&allowed).collect::<Vec<_>>()
        );
    }
    outcomes
}

/// A program, the start of an outcome that sequential consistency forbids, and whether x86-TSO allows it.
const LITMUS: [(&str, &str, bool); 16] = [
    // A load may pass an earlier store to another place.
    ("x1 y? | y1 x?", "00", true),
    ("x1 F y? | y1 x?", "00", true),
    ("x1 y? | y1 z? | z1 x?", "000", true),
    ("x1 y1 | y2 x?", "0/12", true),
    // A processor reads its own buffered stores.
    ("x1 x? y? | y1 y? x?", "1010", true),
    ("x1 x? y? | y2 x2", "10/1", true),
    ("x1 x? | y1 y?", "0", false),
    // Fences and locked instructions drain the buffer.
    ("x1 F y? | y1 F x?", "00", false),
    ("x1 L y? | y1 L x?", "00", false),
    ("x!1 y? | y!1 x?", "0000", false),
    // Stores keep their order, loads keep theirs, and no store passes a load.
    ("x1 y1 z? | y? x?", "010", false),
    ("x1 y2 z? | y1 x2 z?", "00/11", false),
    ("x? y1 z? | y? x1 z?", "1010", false),
    // All other processors see a store at the same time.
    ("x1 z? | x? y1 z? | y? x?", "01010", false),
    ("x1 z? | y1 z? | x? y? | y? x?", "001010", false),
    ("x1 x? z? | x2 x? z?", "2010", false),
];

#[test(full)]
fn litmus_tests_show_the_allowed_outcomes_and_no_other() {
    for flags in [&["-O1"][..], &["-O1", "-static"]].into_iter().take(repetitions(1, 2)) {
        let wanted = LITMUS.map(|(_, outcome, is_allowed)| if is_allowed { outcome } else { "" });
        let seen = observed(&LITMUS.map(|it| it.0), flags, repetitions(24, 100), &wanted);
        for ((program, outcome, is_allowed), seen) in LITMUS.into_iter().zip(seen) {
            let found = [allowed(program), seen].map(|all| all.iter().any(|it| it.starts_with(outcome)));
            assert_eq!(found, [is_allowed; 2], "{program}: {outcome} in the model, and with {flags:?}");
        }
    }
}

#[test(full)]
fn random_programs_have_only_outcomes_of_the_model() {
    const STORES: [&str; 7] = ["x1", "x2", "y1", "y2", "z1", "w3", "w4"];
    const ANY: [&str; 12] = ["x?", "y?", "z?", "x?", "y?", "x5", "y5", "w6", "z2", "F", "L", "x!7"];
    let mut relaxed = 0;
    for seed in 0..repetitions(2, 60) {
        let mut random = Rng::new(seed as u64);
        let mut thread = || [&STORES[..], &ANY, &ANY[..5]].map(|words| *random.choose(words)).join(" ");
        let programs: Vec<String> =
            (0..16).map(|n| (0..2 + n / 12).map(|_| thread()).collect::<Vec<_>>().join("|")).collect();
        let programs: Vec<&str> = programs.iter().map(String::as_str).collect();
        for (program, seen) in programs.iter().zip(observed(&programs, &[["-O1", "-O0"][seed % 2]], 3, &[])) {
            relaxed += seen.difference(&allowed(&program.replace(' ', " F "))).count();
        }
    }
    assert!(relaxed > 0, "every outcome was sequentially consistent");
}
