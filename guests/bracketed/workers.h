/* Starts workers and joins them. The guests of this folder compile as C99 and as C++11. */
#ifndef WORKERS_H
#define WORKERS_H

#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif

#include <assert.h>
#include <pthread.h>
#include <relive.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { WORKERS = 4 };

/* Calls `worker` in WORKERS threads, with the thread's number as its argument. */
static inline void run_workers(void *(*worker)(void *)) {
    pthread_t threads[WORKERS];
    for (size_t i = 0; i < WORKERS; i++) assert(pthread_create(&threads[i], NULL, worker, (void *)i) == 0);
    for (size_t i = 0; i < WORKERS; i++) assert(pthread_join(threads[i], NULL) == 0);
}

/* Sometimes sleeps, so that the order varies even on one core. A replay with --order-only sleeps at other times. */
static inline void jitter(void) {
    unsigned char random = 0;
    if (getrandom(&random, 1, 0) == 1 && random < 64) usleep(random);
}

#endif
