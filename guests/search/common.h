// What the racy guests share. Their delays come from the clock, so each recording has other ones.
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_barrier_t start;

static inline void work(long rounds) {
    for (volatile long round = 0; round < rounds; round++) {}
}

static inline void work_up_to(long rounds) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    work(now.tv_nsec * 7919 % rounds);
}

// Runs `body` in `count` threads, each with its number.
static inline void run_threads(long count, void *(*body)(void *)) {
    pthread_t threads[count];
    pthread_barrier_init(&start, NULL, count);
    for (long i = 0; i < count; i++) pthread_create(&threads[i], NULL, body, (void *)i);
    for (long i = 0; i < count; i++) pthread_join(threads[i], NULL);
}
