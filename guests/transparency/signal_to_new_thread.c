// A thread gets a signal before its first instruction, while a timer's signals interrupt its creator. Neither may
// change the mask of either thread.
//
// usage: signal_to_new_thread NUMBER

#include "signals.h"

enum { THREADS = 150 };

static int awaited;

static void *wait_for_signal(void *unused)
{
    unsigned long mask = current_mask();
    sigset_t set = only(awaited);
    (void)unused;
    while (sigwaitinfo(&set, NULL) != awaited)
        ;
    return (void *)mask;
}

int main(int argc, char **argv)
{
    must_be(argc > 1);
    awaited = atoi(argv[1]);
    change_mask(SIG_BLOCK, awaited);
    handle(SIGALRM, count_signal, SA_RESTART, 0);
    struct itimerval often = {.it_interval.tv_usec = 1000, .it_value.tv_usec = 1000};
    must(setitimer(ITIMER_REAL, &often, NULL));
    unsigned long expected = current_mask();
    int wrong = 0;
    for (int round = 0; round < THREADS; round++) {
        pthread_t thread;
        void *mask;
        must(pthread_create(&thread, NULL, wait_for_signal, NULL));
        must(pthread_kill(thread, awaited) || pthread_join(thread, &mask));
        wrong += ((unsigned long)mask != expected) + (current_mask() != expected);
    }
    say("%d wrong masks\n", wrong);
    return 0;
}
