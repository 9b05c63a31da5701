// A posix_spawn fails before the process forks.
#include <spawn.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

int main(void) {
    char *command[] = {"./no-such-program", 0};
    pid_t child;
    int error = posix_spawn(&child, command[0], 0, 0, command, command + 1);
    if (fork() == 0) return 0;
    wait(0);
    printf("error %d\n", error);
}
