//! Tests that a process which stops another one of its recording can still continue it.

use relive_testing::sandbox::Sandbox;

/// The child's two threads switch all the time. With an argument, parent and child share memory, and so a domain.
const PROGRAM: &str = r#"
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>
static void *nothing(void *unused) { return NULL; }
static void *yield(void *unused)
{
    for (;;)
        sched_yield();
}
int main(int argc, char **argv)
{
    pthread_t thread;
    int ready[2], status, stops = 0;
    char byte;
    if (argc > 1)
        mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    pthread_create(&thread, NULL, nothing, NULL);
    pthread_join(thread, NULL);
    if (pipe(ready) != 0)
        return 1;
    pid_t child = fork();
    if (child == 0) {
        pthread_create(&thread, NULL, yield, NULL);
        if (write(ready[1], "", 1) == 1)
            yield(NULL);
    }
    if (read(ready[0], &byte, 1) != 1)
        return 1;
    for (int round = 0; round < 30; round++) {
        kill(child, SIGSTOP);
        stops += waitpid(child, &status, WUNTRACED) == child && WIFSTOPPED(status);
        kill(child, SIGCONT);
        usleep(200);
    }
    kill(child, SIGKILL);
    waitpid(child, &status, 0);
    printf("%d stops\n", stops);
}
"#;

#[test(full)]
fn a_stopped_child_does_not_hold_up_its_parent() {
    let sandbox = Sandbox::new();
    sandbox.build("program", PROGRAM);
    for arguments in ["", "shared"] {
        let record = format!("timeout -s KILL 60 $RELIVE record -q --level serial ./program {arguments}");
        assert_eq!(super::succeeds(&sandbox, &record).stdout, "30 stops\n");
        assert_eq!(super::succeeds(&sandbox, "$RELIVE replay").stdout, "30 stops\n");
    }
}
