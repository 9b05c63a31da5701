// No race: fences that a header defines make the relaxed operations order `parcel`.
#include "port.h"
#include <pthread.h>
#include <unistd.h>
atomic_int full;
int parcel;
static void *fill(void *p) {
    parcel = 3;
    before_publishing();
    atomic_store_explicit(&full, 1, memory_order_relaxed);
    return p;
}
int main(void) {
    pthread_t t;
    pthread_create(&t, 0, fill, 0);
    usleep(100000);
    while (!atomic_load_explicit(&full, memory_order_relaxed)) {}
    after_observing();
    int got = parcel;
    pthread_join(t, 0);
    return got != 3;
}
