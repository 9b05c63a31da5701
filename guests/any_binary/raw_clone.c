// Calls clone without pthreads.
#define _GNU_SOURCE
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <sys/wait.h>

static char stack[1 << 16] __attribute__((aligned(16)));
static int answer;

static int child(void *unused) { return answer = 7, 0; }

int main(void) {
    waitpid(clone(child, stack + sizeof stack, CLONE_VM | CLONE_VFORK | SIGCHLD, NULL), NULL, 0);
    printf("%d\n", answer);
}
