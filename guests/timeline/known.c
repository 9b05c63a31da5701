// Programs whose critical path is known by construction. `known KIND [FACTOR [SIZE]]` scales the section under `hot` by
// FACTOR, and all work by SIZE.
//
// chain:    two threads take turns; each turn works 2 units outside of `hot` and 6 inside.
// pipeline: a producer works 8 units under `hot` for each item, and a consumer 6 under `cold`.
// phases:   between two barriers one thread works 8 units under `hot`, and another 5 under `cold`.
#include "work.h"
#include <pthread.h>
#include <semaphore.h>
#include <string.h>

enum { ROUNDS = 20 };
static double factor = 1, size = 1;
static pthread_mutex_t hot, cold;
static pthread_barrier_t phase;
static sem_t turn[2];

static void section(pthread_mutex_t *lock, double units) {
    pthread_mutex_lock(lock);  // section begins
    work(size * units * (lock == &hot ? factor : 1));
    pthread_mutex_unlock(lock);  // section ends
}

static void *chain(void *argument) {
    long own = (long)argument;
    for (int round = 0; round < ROUNDS / 2; round++) {
        sem_wait(&turn[own]);
        work(size * 2);
        section(&hot, 6);
        sem_post(&turn[!own]);
    }
    return NULL;
}

static void *pipeline(void *is_consumer) {
    for (int round = 0; round < ROUNDS; round++) {
        if (is_consumer) sem_wait(&turn[1]), section(&cold, 6);
        else section(&hot, 8), sem_post(&turn[1]);
    }
    return NULL;
}

static void *phases(void *is_second) {
    for (int round = 0; round < ROUNDS; round++) {
        if (is_second) section(&cold, 5);
        else section(&hot, 8);
        pthread_barrier_wait(&phase);
    }
    return NULL;
}

int main(int count, char **arguments) {
    void *(*routine)(void *) = !strcmp(arguments[1], "chain") ? chain : !strcmp(arguments[1], "pipeline") ? pipeline : phases;
    if (count > 2) factor = atof(arguments[2]);
    if (count > 3) size = atof(arguments[3]);
    sem_init(&turn[0], 0, 1);
    sem_init(&turn[1], 0, 0);
    pthread_barrier_init(&phase, NULL, 2);
    pthread_t threads[2];
    for (long i = 0; i < 2; i++) pthread_create(&threads[i], NULL, routine, (void *)i);
    for (int i = 0; i < 2; i++) pthread_join(threads[i], NULL);
    return 0;
}
