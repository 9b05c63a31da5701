// The first process of a PID namespace crashes.
#define _GNU_SOURCE
#include <sched.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

int main(void) {
    int status;
    if (unshare(CLONE_NEWUSER | CLONE_NEWPID)) return perror("unshare"), 2;
    if (!fork()) return *(volatile char *)16;
    wait(&status);
    printf("the sandbox died of signal %d\n", WTERMSIG(status));
}
