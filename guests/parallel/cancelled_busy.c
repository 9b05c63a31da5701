// Cancels threads that make one system call after another, and prints how many calls each has completed.
#include "../transcript.h"
#include <semaphore.h>

static sem_t started;
static FILE *sink;

static void *write_on(void *calls)
{
    must_be(sem_post(&started) == 0);
    for (;; ++*(long *)calls)
        must_be(*(long *)calls % 2 ? write(fileno(sink), "x", 1) == 1 : fputs("x\n", sink) >= 0 && fflush(sink) == 0);
    return NULL;
}

int main(void)
{
    must_be(sem_init(&started, 0, 0) == 0 && (sink = fopen("/dev/null", "w")));
    for (int round = 0; round < 200; round++) {
        pthread_t thread;
        long calls = 0;
        must(pthread_create(&thread, NULL, write_on, &calls));
        must_be(sem_wait(&started) == 0);
        must(pthread_cancel(thread));
        must(pthread_join(thread, NULL));
        printf("%ld\n", calls);
    }
}
