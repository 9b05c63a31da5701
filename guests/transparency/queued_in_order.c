// Real-time signals that one thread sends another in a burst are handled in order, whatever the receiver does.

#include "signals.h"
#include <semaphore.h>

enum { BURST = 50 };

static volatile int next_value, misplaced;
static sem_t started, finished;

static void on_signal(int number, siginfo_t *info, void *context)
{
    (void)number, (void)context;
    misplaced += info->si_value.sival_int != next_value;
    if (++next_value == BURST)
        must(sem_post(&finished));
}

static void *receive(void *how)
{
    change_mask(SIG_UNBLOCK, SIGRTMIN);
    must(sem_post(&started));
    while (is(how, "waits") && sem_wait(&finished) != 0)
        ;
    while (is(how, "calls") && sem_trywait(&finished) != 0)
        must_be(access("/", F_OK) == 0);
    return NULL;
}

int main(void)
{
    struct sigaction action = {.sa_sigaction = on_signal, .sa_flags = SA_SIGINFO};
    char *ways[] = {"waits", "calls"};
    must(sigaction(SIGRTMIN, &action, NULL) || sem_init(&started, 0, 0) || sem_init(&finished, 0, 0));
    change_mask(SIG_BLOCK, SIGRTMIN);
    for (int round = 0; round < 4; round++) {
        pthread_t thread;
        int to_process = round % 2;
        next_value = misplaced = 0;
        must(pthread_create(&thread, NULL, receive, ways[round / 2]) || sem_wait(&started));
        for (int value = 0; value < BURST; value++) {
            union sigval sent = {.sival_int = value};
            must(to_process ? sigqueue(getpid(), SIGRTMIN, sent) : pthread_sigqueue(thread, SIGRTMIN, sent));
        }
        must(pthread_join(thread, NULL));
        say("%s, to the %s: %d misplaced\n", ways[round / 2], to_process ? "process" : "thread", misplaced);
    }
    return 0;
}
