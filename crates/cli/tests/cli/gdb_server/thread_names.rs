//! The names of threads.

use super::{PARALLEL, SERIAL, SYSCALL, debug, debug_with, expect, recorded};

fn has_the_names_of_each_moment(recorder: &str) {
    let sandbox = recorded("debugger/named.c", recorder);
    let [_, _, _, _, threads, found, _, earlier] = debug(
        &sandbox,
        [
            "break unnamed",
            "break named",
            "run",
            "continue",
            "info threads",
            "thread find worker",
            "reverse-continue",
            "info threads",
        ],
    );
    expect(
        &threads,
        &[
            r#""a name that is " (thread 0,"#,
            r#""worker" (thread 0.0,"#,
            r#""<&"$#*}?" (thread 0.1,"#,
            r#""inherited" (thread 0.2,"#,
        ],
    );
    expect(&found, &["has target name 'worker'"]);
    expect(&earlier, &[r#""program" (thread 0,"#]);
}

#[test(full)]
fn threads_have_their_names() {
    has_the_names_of_each_moment(SERIAL);
}

#[test(full)]
fn threads_have_their_names_at_the_other_levels() {
    has_the_names_of_each_moment(PARALLEL);
    has_the_names_of_each_moment(SYSCALL);
}

#[test(full)]
fn threads_have_their_names_under_ptrace() {
    let sandbox = recorded("debugger/named.c", PARALLEL);
    let [_, _, threads] = debug_with(&sandbox, "--ptrace", ["break named.c:8", "run", "info threads"]);
    expect(&threads, &[r#""a name that is ""#, r#""worker""#, r#""<&"$#*}"#, r#""inherited""#]);
}
