// Dekker's mutual exclusion without its fence, which -DFIXED adds. The argument is the number of rounds.
#include <assert.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>

static struct { _Alignas(64) atomic_int up; _Alignas(64) long entries; } side[2];
static _Alignas(64) volatile long total;
static long rounds = 30000000;

static void *player(void *arg) {
    int me = (int)(long)arg;
    for (long i = 0; i < rounds; i++) {
        atomic_store_explicit(&side[me].up, 1, memory_order_release);
#ifdef FIXED
        atomic_thread_fence(memory_order_seq_cst);
#endif
        if (!atomic_load_explicit(&side[1 - me].up, memory_order_acquire)) {
            total = total + 1;
            side[me].entries++;
        }
        atomic_store_explicit(&side[me].up, 0, memory_order_release);
    }
    return NULL;
}

int main(int argc, char **argv) {
    if (argc > 1) rounds = atol(argv[1]);
    pthread_t t;
    pthread_create(&t, NULL, player, (void *)1);
    player(0);
    pthread_join(t, NULL);
    assert(total == side[0].entries + side[1].entries);
}
