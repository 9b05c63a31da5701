// Ten million atomic additions before main, linked into each program of guests/hunt. A hunt that spends its
// preemptions on the first hot loop never reaches the bug behind it.
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>

enum { THREADS = 2, ADDITIONS = 10000000 };

static atomic_long counter;

static void *add(void *unused) {
    for (int i = 0; i < ADDITIONS / THREADS; i++) atomic_fetch_add(&counter, 1);
    return unused;
}

__attribute__((constructor)) static void prelude(void) {
    pthread_t threads[THREADS];
    for (int i = 0; i < THREADS; i++) {
        if (pthread_create(&threads[i], NULL, add, NULL) != 0) abort();
    }
    for (int i = 0; i < THREADS; i++) pthread_join(threads[i], NULL);
}
