/* A hand-made spin lock. Only the operations on its word are bracketed, not the data that it guards. */
#include "workers.h"

enum { ROUNDS = 40 };

static relive_object lock_object;
static int is_locked;
static char owners[WORKERS * ROUNDS + 1];
static size_t used;

static void lock(void) {
    for (int was_locked = 1; was_locked;) {
        relive_write_enter(&lock_object);
        was_locked = __atomic_exchange_n(&is_locked, 1, __ATOMIC_ACQUIRE);
        relive_write_exit(&lock_object);
        if (was_locked) sched_yield();
    }
}

static void unlock(void) {
    relive_write_enter(&lock_object);
    __atomic_store_n(&is_locked, 0, __ATOMIC_RELEASE);
    relive_write_exit(&lock_object);
}

static void *worker(void *number) {
    for (int round = 0; round < ROUNDS; round++) {
        jitter();
        lock();
        owners[used++] = (char)('a' + (size_t)number);
        unlock();
    }
    return NULL;
}

int main(void) {
    run_workers(worker);
    assert(used == WORKERS * ROUNDS);
    puts(owners);
    return 0;
}
