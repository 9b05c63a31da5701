// Double-checked initialisation that publishes its object before filling it.
#include "common.h"

static volatile long *volatile instances[5];

static void *body(void *number) {
    for (int kind = 0; kind < 5; kind++) {
        pthread_barrier_wait(&start);
        work_up_to(200000);
        if (!instances[kind]) {
            pthread_mutex_lock(&lock);
            if (!instances[kind]) {
                instances[kind] = calloc(1, sizeof(long));
                work(50000);
                *instances[kind] = 42;
            }
            pthread_mutex_unlock(&lock);
        }
        dprintf(1, "thread %ld sees %ld\n", (long)number, *instances[kind]);
    }
    return NULL;
}

int main(void) {
    run_threads(2, body);
}
