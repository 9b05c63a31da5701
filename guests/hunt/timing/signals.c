// Correct uses of signals between two processes, which no stall may break. The argument selects one.
#define _GNU_SOURCE
#include <assert.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

static volatile sig_atomic_t has_signal;
static int up[2], down[2], own[2];

static void tell(int *ends) { assert(write(ends[1], "x", 1) == 1); }

static void await(int *ends) {
    char byte;
    assert(read(ends[0], &byte, 1) == 1);
}

static void note(int number) { has_signal = number; }

static void handle(int number) {
    has_signal = number;
    tell(own);
}

static void *answer(void *unused) {
    await(down);
    _exit(unused != NULL);
}

static void child(const char *name) {
    pthread_t thread;
    if (!strcmp(name, "killed") || !strcmp(name, "exits")) pthread_create(&thread, NULL, answer, NULL);
    if (!strcmp(name, "exits")) {
        signal(SIGUSR1, note);
        tell(up);
        _exit(0);
    }
    tell(up);
    // Only the handler ends this wait.
    if (!strcmp(name, "polled"))
        while (poll(&(struct pollfd){.fd = own[0], .events = POLLIN}, 1, -1) != 1) {}
    await(strncmp(name, "handled", 7) ? own : down);
    _exit(!has_signal);
}

int main(int argc, char **argv) {
    int status, is_killed = !strcmp(argv[argc - 1], "killed");
    assert(!pipe(up) && !pipe(down) && !pipe(own));
    signal(SIGUSR1, handle);
    pid_t pid = fork();
    if (!pid) child(argv[argc - 1]);
    await(up);
    if (!strcmp(argv[argc - 1], "exits")) {
        for (; !waitpid(pid, &status, WNOHANG); usleep(500)) kill(pid, SIGUSR1);
        return status != 0;
    }
    if (!strcmp(argv[argc - 1], "handled-sigqueue")) sigqueue(pid, SIGUSR1, (union sigval){0});
    else if (!strcmp(argv[argc - 1], "handled-tgkill")) tgkill(pid, pid, SIGUSR1);
    else kill(pid, is_killed ? SIGTERM : SIGUSR1);
    if (!is_killed) tell(down);
    wait(&status);
    assert(status == (is_killed ? SIGTERM : 0));
}
