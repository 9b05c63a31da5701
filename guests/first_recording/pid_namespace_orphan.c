// The first process of a PID namespace ends, so the kernel kills its child.
#define _GNU_SOURCE
#include <pthread.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

static void *nothing(void *unused) { return unused; }

int main(void) {
    if (unshare(CLONE_NEWUSER | CLONE_NEWPID)) return perror("unshare"), 2;
    if (!fork()) {
        pthread_t thread;
        if (!fork()) pause();
        usleep(50000);
        pthread_create(&thread, NULL, nothing, NULL);
        pthread_join(thread, NULL);
        exit(0);
    }
    wait(NULL);
    puts("the sandbox has ended");
}
