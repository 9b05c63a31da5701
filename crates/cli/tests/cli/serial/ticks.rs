//! Tests that the ticks of a schedule decide whether a thread spins, and not the time that it takes.

use super::succeeds;
use relive_testing::sandbox::Sandbox;
use relive_trace::manifest::Manifest;

/// The main thread computes for two seconds of CPU time without an operation, until a timer's signal arrives.
const PROGRAM: &str = r#"
#include <signal.h>
#include <stdio.h>
#include <sys/time.h>
static volatile sig_atomic_t is_over;
static void end(int signal) { is_over = 1; }
int main(void)
{
    unsigned long rounds = 0;
    signal(SIGVTALRM, end);
    setitimer(ITIMER_VIRTUAL, &(struct itimerval){.it_value.tv_sec = 2}, NULL);
    while (!is_over)
        rounds++;
    printf("%lu\n", rounds);
}
"#;

#[test(full)]
fn a_replay_may_take_any_time_for_recorded_ticks() {
    let sandbox = Sandbox::new();
    sandbox.build("program", PROGRAM);
    let recorded = succeeds(&sandbox, "$RELIVE record -q --level serial -o trace ./program");
    // As if a far faster machine had made the recording.
    let mut manifest = Manifest::read(&sandbox.path("trace")).unwrap();
    manifest.ended_ms = Some(manifest.started_ms + 1);
    manifest.write(&sandbox.path("trace")).unwrap();
    assert_eq!(succeeds(&sandbox, "$RELIVE replay trace").stdout, recorded.stdout);
}
