//! Tests what the detector claims about threads that still run when their process ends.

use relive_testing::sandbox::{Run, Sandbox};

/// A thread counts for ever. The main thread returns once it has begun.
const LOOPS: &str = r"
#include <pthread.h>
#include <semaphore.h>
static sem_t started;
static void *count(void *unused)
{
    sem_post(&started);
    for (volatile long rounds = 0;; rounds++) {}
}
int main(void)
{
    pthread_t thread;
    sem_init(&started, 0, 0);
    pthread_create(&thread, NULL, count, NULL);
    sem_wait(&started);
}
";

fn analyse(level: &str) -> Run {
    let sandbox = Sandbox::new();
    sandbox.build("program", LOOPS);
    let recorded = sandbox.relive(["record", "-q", "--level", level, "./program"]);
    assert_eq!(recorded.status, Some(0), "{recorded:?}");
    sandbox.relive(["races", "-q"])
}

#[test]
fn a_parallel_trace_does_not_say_how_far_a_loop_got() {
    let analysed = analyse("sync");
    assert_eq!(analysed.status, Some(125), "{analysed:?}");
    assert!(analysed.stdout.contains("a thread of an exiting process to"), "{analysed:?}");
}

#[test]
fn a_serial_trace_does() {
    let analysed = analyse("serial");
    assert_eq!((analysed.status, analysed.stdout.as_str()), (Some(0), "no data races\n"), "{analysed:?}");
}

/// The new thread has no event, so a replay may reach the exit before that thread has begun.
#[test]
fn a_thread_that_starts_just_before_the_exit_is_awaited() {
    let sandbox = Sandbox::new();
    let source = "#include <pthread.h>\n#include <sched.h>\nint n; void *set(void *it) { n = 1; return it; }\n\
                  int main(void) { pthread_t t; pthread_create(&t, 0, set, 0); sched_yield(); n = 2; }\n";
    sandbox.build("program", source);
    let has_thread = |_: &u32| {
        assert_eq!(sandbox.relive(["record", "-q", "--level", "sync", "./program"]).status, Some(0));
        sandbox.relive(["dump"]).stdout.contains("0.0 thread")
    };
    assert!((0..1000).find(has_thread).is_some(), "the thread has never started");
    for _ in 0..10 {
        let analysed = sandbox.relive(["races", "-q"]);
        assert_eq!(analysed.status, Some(66), "{analysed:?}");
    }
}
