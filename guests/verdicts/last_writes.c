// Processes that die while they write, and a reader that kills its writer as soon as a line arrives.
#define _GNU_SOURCE
#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

// Runs a command on the same processor and copies its output. A line "kill PID SIGNAL" is obeyed at once.
static int read_and_kill(char **command)
{
    cpu_set_t one;
    CPU_ZERO(&one);
    CPU_SET(sched_getcpu(), &one);
    int ends[2], status, pid, number;
    if (sched_setaffinity(0, sizeof one, &one) || pipe(ends))
        return 1;
    if (fork() == 0) {
        dup2(ends[1], 1);
        // The reader then preempts the writer that wakes it.
        if (nice(10) != -1)
            execv(command[0], command);
        _exit(1);
    }
    close(ends[1]);
    FILE *input = fdopen(ends[0], "r");
    for (char line[100]; fgets(line, sizeof line, input); fputs(line, stdout))
        if (sscanf(line, "kill %d %d", &pid, &number) == 2)
            kill(pid, number);
    wait(&status);
    return WEXITSTATUS(status);
}

static void *flood(void *name)
{
    for (long line = 0;; line++)
        dprintf(1, "%s %ld\n", (char *)name, line);
}

// reader COMMAND… | once SIGNAL | flood SIGNAL | crash | exit
int main(int count, char **arguments)
{
    const char *name = arguments[1];
    if (!strcmp(name, "reader"))
        return read_and_kill(arguments + 2);
    if (strcmp(name, "once")) {
        pthread_t thread;
        pthread_create(&thread, NULL, flood, "first");
        pthread_create(&thread, NULL, flood, "second");
        dprintf(1, "started\n");
        usleep(2000);
    }
    if (!strcmp(name, "crash"))
        return *(volatile int *)8;
    if (!strcmp(name, "exit"))
        _exit(3);
    dprintf(1, "kill %d %s\n", getpid(), arguments[count - 1]);
    for (;;)
        pause();
}
