//! Threads that poll a stop flag replay by default, whatever the flag's type and the program's name.

use super::{build, record_and_replay, run, sandbox_with};
use relive_testing::sandbox::Sandbox;

#[test(full)]
fn a_volatile_or_atomic_flag() {
    let sandbox = Sandbox::new();
    for (file, flags) in [
        ("stop_flags.c", "-DGLOBAL"),
        ("stop_flags.c", "-DMEMBER -O2 -s"),
        ("stop_flags.c", "-DATOMIC -O2"),
        ("stop_flags.c", "-DLOCAL -O1"),
        ("stop_flags.c", "-DLOCKED"),
        ("stop_flags.cpp", "-O2"),
    ] {
        build(&sandbox, file, flags);
        assert_eq!(record_and_replay(&sandbox, "serial", &["./p"]).status, Some(0), "{flags}");
    }
}

#[test(full)]
fn names_like_relives_own_change_nothing() {
    let sandbox = sandbox_with("stop_flags.c", "-DGLOBAL");
    for name in ["start-server", "preload-0123456789abcdef.so", "libc-test"] {
        run(&sandbox, &format!("cp p {name}"));
        assert_eq!(record_and_replay(&sandbox, "serial", &[&format!("./{name}")]).status, Some(0), "{name}");
    }
}
