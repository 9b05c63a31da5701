//! Tests on random programs that `doctor` calls none complete whose recording then diverges.

use super::generated::{Dialect, program};
use super::{incomplete, records_and_replays, succeeds};
use relive_testing::sandbox::Sandbox;
use relive_testing::{needs, repetitions, seeds};

const LEVELS: [u64; 4] = [2, 0, 3, 1];

/// Seed by seed, builds a program in each of the `dialects` at each level of optimisation.
fn check(compile: &str, dialects: &[Dialect]) {
    let sandbox = Sandbox::new();
    let mut has_varied = false;
    for seed in seeds::all(repetitions(2, 48) as u64) {
        let dialect = dialects[seed as usize % dialects.len()];
        let level = LEVELS[seed as usize % LEVELS.len()];
        let extension = match dialect {
            Dialect::Cpp => "cpp",
            Dialect::Rust => "rs",
            _ => "c",
        };
        let name = format!("seed{seed}");
        std::fs::write(sandbox.path(&format!("{name}.{extension}")), program(dialect, seed)).unwrap();
        succeeds(&sandbox, &format!("{compile}{level} -o {name} {name}.{extension}"));
        assert_eq!(incomplete(&sandbox, &name), Vec::<String>::new(), "{name} at level {level}");
        let outputs = [0, 1].map(|_| records_and_replays(&sandbox, &format!("./{name}")).stdout);
        has_varied |= outputs[0] != outputs[1];
    }
    assert!(has_varied, "the threads never met, so replay is not tested");
}

const C: [Dialect; 3] = [Dialect::Builtins, Dialect::ImplicitC, Dialect::C];

#[test(full)]
fn c_from_gcc() {
    check("gcc -g -pthread -O", &C);
}

#[test(full)]
fn c_from_clang() {
    needs::program("clang").require();
    check("clang -g -pthread -O", &C);
}

#[test(full)]
fn cpp_from_gcc() {
    check("g++ -g -pthread -O", &[Dialect::Cpp]);
}

#[test(full)]
fn cpp_from_clang() {
    needs::program("clang++").require();
    check("clang++ -g -pthread -O", &[Dialect::Cpp]);
}

#[test(long)]
fn rust_with_line_tables() {
    check("rustc --edition 2021 -C overflow-checks=no -C debuginfo=line-tables-only -C opt-level=", &[Dialect::Rust]);
}
