/* Observes random bytes of many lengths in several threads. The file `length`, if it exists, changes the last length. */
#include "workers.h"

enum { LENGTH_MAX = 20001, GUARD = 0x5a };

static unsigned long hashes[WORKERS];

static unsigned long observe_random(size_t length, unsigned long hash) {
    unsigned char bytes[LENGTH_MAX + 1];
    assert(getrandom(bytes, length, 0) == (ssize_t)length);
    bytes[length] = GUARD;
    relive_observe(bytes, length);
    assert(bytes[length] == GUARD);
    for (size_t i = 0; i < length; i++) hash = hash * 31 + bytes[i];
    return hash;
}

static void *worker(void *number) {
    static const size_t lengths[] = {0, 1, 7, 8, 9, 0, 4096, LENGTH_MAX};
    unsigned long hash = 0;
    relive_observe(NULL, 0);
    for (size_t i = 0; i < sizeof lengths / sizeof *lengths; i++) hash = observe_random(lengths[i], hash);
    /* Enough events for check hashes to fall between the values. */
    for (int i = 0; i < 600; i++) hash = hash * 31 + relive_choose(1000);
    hashes[(size_t)number] = hash;
    return NULL;
}

int main(void) {
    run_workers(worker);
    unsigned long last = observe_random(access("length", F_OK) == 0 ? 3 : 4, 0);
    printf("%lx %lx %lx %lx %lx\n", hashes[0], hashes[1], hashes[2], hashes[3], last);
    return 0;
}
