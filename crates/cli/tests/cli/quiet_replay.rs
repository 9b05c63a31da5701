//! Tests that the program's output is suppressed in `--quiet` replays and in the replays that relive runs for an
//! analysis.

use relive_testing::sandbox::Sandbox;

const PRINTING_PROGRAM: &str = r#"
#include <pthread.h>
#include <stdio.h>
static long calls;
static void *speak(void *name) { calls++; fprintf(stderr, "%s\n", (char *)name); return NULL; }
int main(void)
{
    pthread_t thread;
    puts("begins");
    pthread_create(&thread, NULL, speak, "thread");
    speak("main");
    pthread_join(thread, NULL);
    return 3;
}
"#;

/// A sandbox with a recording of the program.
fn recorded(options: &[&str]) -> Sandbox {
    let sandbox = Sandbox::new();
    sandbox.build("speaks", PRINTING_PROGRAM);
    let run = sandbox.relive([&["record", "-q"], options, &["./speaks"]].concat());
    let mut said: Vec<_> = run.stderr.lines().collect();
    said.sort_unstable();
    assert_eq!((run.status, &*run.stdout, &said[..]), (Some(3), "begins\n", &["main", "thread"][..]));
    sandbox
}

#[test(full)]
fn a_quiet_replay_shows_nothing_of_the_program() {
    for options in [&["--order-only"][..], &[]] {
        let sandbox = recorded(options);
        let loud = sandbox.relive(["replay"]);
        assert_eq!((loud.status, &*loud.stdout), (Some(3), "begins\n"));
        assert!(loud.stderr.contains("main") && loud.stderr.contains("thread"), "{loud:?}");
        for quiet in [&["--quiet"][..], &["-q", "--repeat", "3"]] {
            let replayed = sandbox.relive([&["replay"], quiet].concat());
            assert_eq!((replayed.status, &*replayed.stdout, &*replayed.stderr), (Some(3), "", ""), "{options:?}");
        }
    }
}

#[test(full)]
fn race_analysis_prints_its_report_but_not_the_programs_output() {
    let sandbox = recorded(&["--level", "atomics"]);
    let analysis = sandbox.relive(["races", "-q"]);
    assert_eq!((analysis.status, &*analysis.stderr), (Some(66), ""));
    assert!(analysis.stdout.starts_with("1 data race") && !analysis.stdout.contains("begins"), "{analysis:?}");
}
