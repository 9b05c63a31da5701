//! Tests that `RELIVE_LOG` shows the context switches and the signals of a trace.

use relive_testing::sandbox::Sandbox;

/// A timer's signal ends a loop. Then two threads take 100 turns each.
const SWITCHES: &str = r"
#include <pthread.h>
#include <signal.h>
#include <unistd.h>
static volatile int is_over, turn;
static void end(int signal) { is_over = 1; }
static void *work(void *own)
{
    for (int round = 0; round < 100; round++) {
        while (turn != (own != NULL))
            sched_yield();
        turn = !turn;
    }
    return NULL;
}
int main(void)
{
    pthread_t thread;
    signal(SIGALRM, end);
    ualarm(10000, 10000);
    for (is_over = 0; !is_over;) {}
    ualarm(0, 0);
    pthread_create(&thread, NULL, work, &thread);
    work(NULL);
    return pthread_join(thread, NULL);
}
";

#[test]
fn the_log_shows_switches_and_signals() {
    let sandbox = Sandbox::new();
    sandbox.build("switches", SWITCHES);
    let lines_of = |level: &str, command: &str| {
        let log = super::succeeds(&sandbox, &format!("RELIVE_LOG={level} $RELIVE {command}")).stderr;
        let lines = log.lines().filter_map(|line| line.split_once("schedule_log] "));
        lines.map(|(_, text)| text.to_owned()).collect::<Vec<_>>()
    };
    let runs = |lines: &[String]| lines.iter().filter(|line| line.starts_with("run ")).count();
    for level in ["serial", "syscall"] {
        let all = lines_of("trace", &format!("record -q --level {level} ./switches"));
        assert!(runs(&all) >= 200 && all[0] == format!("process 0: {} runs", runs(&all)), "{all:#?}");
        assert!(all[1].starts_with("run 0: thread 0 runs; gets SIGALRM before 0x"), "{all:#?}");
        assert!(all[2].starts_with("run 1: thread 0.0 runs; "), "{all:#?}");
        assert!(all.last().unwrap().starts_with("thread 0 handles SIGALRM after "), "{all:#?}");
        let last = lines_of("debug", "replay");
        assert_eq!(runs(&last), 100);
        assert!(all.ends_with(&last[2..]), "{last:#?}");
    }
}
