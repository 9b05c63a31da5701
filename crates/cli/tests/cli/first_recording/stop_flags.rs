//! `--level auto` sees a stop flag in the debug information, and knows the program whatever its name and address.

use super::{build, record_and_replay, run, sandbox_with};
use relive_testing::sandbox::Sandbox;

#[track_caller]
fn expect_serial(sandbox: &Sandbox, command: &[&str], program: &str, variable: &str) {
    let said = record_and_replay(sandbox, "auto", command).stderr;
    let line = format!("because {program} has threads that can share the volatile or atomic variable {variable};");
    assert!(said.contains(&line), "{command:?}: {said}");
}

#[test(full)]
fn a_volatile_or_atomic_flag_chooses_the_serial_level() {
    let sandbox = Sandbox::new();
    for flags in ["-DGLOBAL", "-DMEMBER -O2 -gz", "-DATOMIC -O2 -gdwarf-4", "-DLOCAL -O1"] {
        build(&sandbox, "stop_flags.c", flags);
        expect_serial(&sandbox, &["./p"], "p", "stopped");
    }
}

#[test(full)]
fn so_does_an_atomic_on_the_heap_of_a_cpp_program() {
    expect_serial(&sandbox_with("stop_flags.cpp", "-O2"), &["./p"], "p", "std::atomic");
}

#[test]
fn spin_locks_and_private_volatiles_stay_parallel() {
    let said = record_and_replay(&sandbox_with("stop_flags.c", "-DLOCKED"), "auto", &["./p"]).stderr;
    assert!(said.contains("level sync, because p "), "{said}");
}

#[test(full)]
fn names_like_relives_own_change_nothing() {
    let sandbox = sandbox_with("stop_flags.c", "-DGLOBAL");
    for name in ["start-server", "preload-0123456789abcdef.so", "libc-test"] {
        run(&sandbox, &format!("cp p {name}"));
        expect_serial(&sandbox, &[&format!("./{name}")], name, "stopped");
    }
}

#[test]
fn a_library_below_the_program_is_examined_but_is_not_the_program() {
    let sandbox = sandbox_with("stop_flags.c", "-DMEMBER -Dmain=run -shared -fPIC -Wl,-Ttext-segment=0x200000");
    let script = "mv p start-low.so; objcopy --only-keep-debug start-low.so low.debug
        objcopy -g --add-gnu-debuglink=low.debug start-low.so
        echo 'int main(void) { if (fork()) return wait(0) < 0; run(); }' | gcc -w -std=gnu17 -xc - -o host -xnone ./start-low.so
        echo '#!./host' > script; chmod +x script";
    run(&sandbox, script);
    expect_serial(&sandbox, &["env", "./script"], "host", "stopped");
}
