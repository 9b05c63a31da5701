//! Tests that a thread keeps its run while it reads and writes a pipe that is ready.

use super::succeeds;
use relive_testing::sandbox::Sandbox;

/// Passes 500 numbers through a pipe while another thread spins, and then writes after the reader has gone. It says whether
/// the kernel can tell that a pipe would block.
const PIPE: &str = r#"
#define _GNU_SOURCE
#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <sys/uio.h>
#include <unistd.h>
static volatile int has_begun, is_over, signals;
static int ends[2];
static void count(int signal) { signals++; }
static void *spin(void *unused)
{
    for (has_begun = 1; !is_over;) {}
    return NULL;
}
int main(void)
{
    pthread_t thread;
    int number, sum = 0;
    pipe(ends);
    signal(SIGPIPE, count);
    int has_flag = preadv2(ends[0], &(struct iovec){&number, 4}, 1, -1, RWF_NOWAIT) < 0 && errno == EAGAIN;
    pthread_create(&thread, NULL, spin, NULL);
    while (!has_begun) {}
    for (int round = 0; round < 500; round++) {
        if (write(ends[1], &round, 4) != 4 || read(ends[0], &number, 4) != 4)
            return 1;
        sum += number;
    }
    int is_fault = write(ends[1], (void *)8, 4) < 0 && errno == EFAULT;
    close(ends[0]);
    int is_broken = write(ends[1], &sum, 4) < 0 && errno == EPIPE;
    printf("%d %d %d %d\n%d\n", sum, is_fault, is_broken, signals, has_flag);
    is_over = 1;
    return pthread_join(thread, NULL);
}
"#;

#[test]
fn a_pipe_that_is_ready_ends_no_run() {
    let sandbox = Sandbox::new();
    sandbox.build("pipe", PIPE);
    for level in ["serial", "syscall"] {
        let recorded = succeeds(&sandbox, &format!("$RELIVE record -q --level {level} -o {level} ./pipe")).stdout;
        let (results, has_flag) = recorded.trim().split_once('\n').unwrap();
        assert_eq!(results, "124750 1 1 1", "{level}");
        assert_eq!(succeeds(&sandbox, &format!("$RELIVE replay {level}")).stdout, recorded);
        let blocks = succeeds(&sandbox, &format!("$RELIVE dump --kind block {level}")).stdout.lines().count();
        assert_eq!(blocks < 100, has_flag == "1", "{level}: {blocks}");
    }
}
