//! Tests of the `relive` command, one module for each subject. `cargo test --test cli syscalls::` runs one module.

#[macro_use]
extern crate relive_testing;

mod added_prints;
mod addresses;
mod bracketed;
mod changed_binaries;
mod confinement;
mod debug_log;
mod deferred_eintr;
mod divergent_output;
mod doctor;
mod environment;
mod environment_network;
mod faults;
mod first_recording;
mod gdb_server;
mod implicit_effects;
mod inherited;
mod interrupted;
mod json_schemas;
mod keep_failed;
mod languages;
mod learning;
mod limits;
mod lock_deps;
mod log;
mod long_runs;
mod manual;
mod mpi;
mod mpi_real_programs;
mod no_effects;
mod one_process;
mod ordered_accesses;
mod other_user;
mod output_files;
mod packed;
mod parallel;
mod patching;
mod quiet_replay;
mod reading;
mod real_programs;
mod record;
mod redaction;
mod released;
mod replay;
mod rust_crates;
mod sanitizers;
mod search;
mod seccomp;
mod secrets;
mod serial;
mod servers;
mod setups;
mod shared_files;
mod shared_memory;
mod shared_output;
mod short_runs;
mod signal_before_exit;
mod stack_residue;
mod stepping;
mod symbols;
mod syscall_level;
mod syscalls;
mod timed_waits;
mod timeline;
mod transparency;
mod unrecorded_children;
mod verdicts;
mod version;
mod why;

/// The binary under test.
const RELIVE: &str = env!("CARGO_BIN_EXE_relive");

fn main() -> std::process::ExitCode {
    run_tests!(|| {
        let tables = released::tests().into_iter().chain(keep_failed::builds::tests());
        tables.chain(languages::tests()).chain(search::tests()).chain(no_effects::tests()).collect()
    })
}
