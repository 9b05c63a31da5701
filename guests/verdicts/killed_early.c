// Kills children at every stage of their start: before their first instruction, inside execve, and in the new program.
// The parent waits with and without a status, and a second thread keeps the scheduler busy.
//
// Usage: killed_early spawn|fork|vfork SIGNAL
#define _GNU_SOURCE
#include "../transcript.h"
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <sys/wait.h>

static int over[2];

static void *worker(void *unused)
{
    struct pollfd end = {over[0], POLLIN, 0};
    while (poll(&end, 1, 1) == 0)
        continue;
    return unused;
}

static pid_t start(const char *how, char *program)
{
    char *arguments[] = {program, "child", NULL};
    pid_t child;
    if (is(how, "spawn")) {
        must(posix_spawn(&child, program, NULL, NULL, arguments, environ));
        return child;
    }
    child = is(how, "fork") ? fork() : vfork();
    if (child == 0) {
        execv(program, arguments);
        _exit(98);
    }
    must_be(child > 0);
    return child;
}

int main(int argc, char **argv)
{
    const char *how = word(argc, argv, 1, "fork");
    // The child replaces itself until it is killed, so most of its life is spent in execve.
    if (is(how, "child")) {
        execv(argv[0], argv);
        return 98;
    }
    int signal = number(argc, argv, 2, SIGKILL);
    pthread_t thread;
    must_be(pipe(over) == 0);
    must(pthread_create(&thread, NULL, worker, NULL));
    for (int round = 0; round < 16; round++) {
        pid_t child = start(how, argv[0]);
        // The pause chooses the moment of the kill; nothing depends on its length.
        pause_for(1000L * (throw_dice() % (4 << round % 12)));
        must_be(kill(child, signal) == 0);
        int status = signal;
        must_be(waitpid(child, round % 4 ? NULL : &status, 0) == child);
        must_be(WIFSIGNALED(status) && WTERMSIG(status) == signal);
    }
    must_be(write(over[1], "", 1) == 1);
    must(pthread_join(thread, NULL));
    puts("all killed");
}
