// A handler raises a signal that stays blocked until sigsuspend returns.
#define _GNU_SOURCE
#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

static void on_signal(int number) {
    if (number == SIGTERM) write(1, "stop\n", 5), exit(0);
    write(1, "tick\n", 5);
    raise(SIGTERM);
}

int main(void) {
    sigset_t timer, waiting;
    sigemptyset(&timer);
    sigaddset(&timer, SIGALRM);
    sigprocmask(SIG_BLOCK, &timer, NULL);
    sigemptyset(&waiting);
    sigaddset(&waiting, SIGTERM);
    signal(SIGALRM, on_signal);
    signal(SIGTERM, on_signal);
    ualarm(100000, 0);
    sigsuspend(&waiting);
    return 1;
}
