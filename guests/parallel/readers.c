/* Three threads poll a setting that the main thread changes now and then, and each prints a hash of all that it has read.
 * With an argument the program then aborts. */
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
enum { READERS = 3, LAST = 40 };
static _Alignas(64) atomic_int setting;
static _Alignas(64) atomic_int started;

static void compute(int steps) {
    for (int step = 0; step < steps; step++) __asm__ volatile("");
}

static void *poll_setting(void *result) {
    atomic_int *volatile pointer = &setting;
    unsigned long hash = 0;
    started++;
    for (int seen = 0; seen != LAST; compute(1000)) {
        seen = atomic_load_explicit(pointer, memory_order_acquire);
        hash = hash * 31 + (unsigned long)seen;
    }
    *(unsigned long *)result = hash;
    return NULL;
}

int main(int count, char **arguments) {
    pthread_t threads[READERS];
    unsigned long hashes[READERS];
    (void)arguments;
    for (int number = 0; number < READERS; number++) pthread_create(&threads[number], NULL, poll_setting, &hashes[number]);
    while (started != READERS) sched_yield();
    for (int value = 1; value <= LAST; value++) {
        usleep(50);
        atomic_store_explicit(&setting, value, memory_order_release);
    }
    for (int number = 0; number < READERS; number++) {
        pthread_join(threads[number], NULL);
        printf("%lx\n", hashes[number]);
    }
    if (count > 1) abort();
}
