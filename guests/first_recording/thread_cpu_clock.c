// Prints the id of a thread's CPU clock, which contains the thread's id.
#define _GNU_SOURCE
#include <pthread.h>
#include <stdio.h>
#include <time.h>

static void *measure(void *unused) {
    clockid_t clock;
    struct timespec used;
    pthread_getcpuclockid(pthread_self(), &clock);
    printf("clock %d: %d\n", clock, clock_gettime(clock, &used));
    return unused;
}

int main(void) {
    pthread_t thread;
    pthread_create(&thread, NULL, measure, NULL);
    pthread_join(thread, NULL);
}
