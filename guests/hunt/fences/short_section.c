// Peterson's lock. Without -DFIXED its fence is missing, so both threads may enter. That does harm only if one of them is
// also preempted in the few instructions for which it is inside.
#include <assert.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>

static atomic_int wants[2], turn, inside;
static long rounds;

static void *run(void *argument) {
    long me = (long)argument;
    for (long round = 0; round < rounds; round++) {
        atomic_store_explicit(&wants[me], 1, memory_order_release);
        atomic_store_explicit(&turn, !me, memory_order_release);
#ifdef FIXED
        atomic_thread_fence(memory_order_seq_cst);
#endif
        while (wants[!me] && turn != me) {}
        assert(inside++ == 0);
        inside--;
        atomic_store_explicit(&wants[me], 0, memory_order_release);
    }
    return NULL;
}

int main(int argc, char **argv) {
    pthread_t threads[2];
    rounds = atol(argv[argc - 1]);
    for (long me = 0; me < 2; me++) pthread_create(&threads[me], NULL, run, (void *)me);
    for (int me = 0; me < 2; me++) pthread_join(threads[me], NULL);
}
