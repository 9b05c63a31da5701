// Threads that start, allocate and exit at the same time. In each of these steps AddressSanitizer takes its own locks.
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

enum { ROUNDS = 10, THREADS = 8, BLOCKS = 50 };

static void *allocate(void *unused) {
    uintptr_t hash = (uintptr_t)unused;
    for (int at = 0; at < BLOCKS; at++) {
        void *block = malloc(16 + at * 8);
        hash = hash * 31 + (uintptr_t)block;
        free(block);
    }
    return (void *)hash;
}

int main(void) {
    uintptr_t all = 0;
    for (int round = 0; round < ROUNDS; round++) {
        pthread_t threads[THREADS];
        for (int at = 0; at < THREADS; at++) pthread_create(&threads[at], NULL, allocate, NULL);
        for (int at = 0; at < THREADS; at++) {
            void *hash;
            pthread_join(threads[at], &hash);
            all = all * 31 + (uintptr_t)hash;
        }
    }
    printf("%lx\n", all);
}
