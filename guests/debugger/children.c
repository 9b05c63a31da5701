// Creates a child with fork, vfork and posix_spawn, and prints their ids.
#include <spawn.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

void reap(pid_t child) {
    waitpid(child, NULL, 0);
    printf("child %d\n", child);
}

int main(void) {
    pid_t child = fork();
    if (child == 0) _exit(0);
    reap(child);
    child = vfork();
    if (child == 0) _exit(0);
    reap(child);
    posix_spawn(&child, "/bin/true", NULL, NULL, (char *[]){"true", NULL}, environ);
    reap(child);
}
