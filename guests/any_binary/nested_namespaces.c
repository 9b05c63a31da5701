// The first process of a PID namespace starts another such namespace, so that parent and child have the id 1.
#define _GNU_SOURCE
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

int main(int count, char **words) {
    int status;
    if (unshare(CLONE_NEWUSER | CLONE_NEWPID)) return perror("unshare"), 2;
    if (fork()) return wait(&status), printf("outer %d\n", WEXITSTATUS(status)), 0;
    if (unshare(CLONE_NEWPID)) return perror("unshare"), 2;
    if (!strcmp(words[1], "vfork")) {
        if (vfork() == 0) _exit(3);
    } else if (fork() == 0) {
        printf("inner %d\n", getpid());
        return 3;
    }
    wait(&status);
    printf("middle %d saw %d\n", getpid(), WEXITSTATUS(status));
    return 4;
}
