// Two workers draw tickets from an atomic counter, and read an atomic limit, until a plain flag stops them.
#include "common.h"
#include <stdatomic.h>

static _Alignas(64) atomic_long next_ticket;
static _Alignas(64) atomic_long limit = 1000000000;
static _Alignas(64) int stop;

static void *worker(void *sum) {
    while (!stop) {
        work(20000);
        *(long *)sum += atomic_fetch_add(&next_ticket, 1) % atomic_load(&limit);
    }
    return NULL;
}

int main(void) {
    pthread_t threads[2];
    long sums[2] = {0, 0};
    for (int i = 0; i < 2; i++) pthread_create(&threads[i], NULL, worker, &sums[i]);
    work(20000000);
    stop = 1;
    for (int i = 0; i < 2; i++) pthread_join(threads[i], NULL);
    printf("%ld %ld\n", sums[0], sums[1]);
}
