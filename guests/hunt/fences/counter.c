// Peterson's lock around a plain increment. Without -DFIXED its fence is missing, so an update can be lost.
#include <assert.h>
#include <pthread.h>
#include <stdatomic.h>

static atomic_int wants[2], yields;
static volatile long stock;

static void *clerk(void *argument) {
    int me = (int)(long)argument;
    for (int round = 0; round < 20; round++) {
        atomic_store_explicit(&wants[me], 1, memory_order_release);
        atomic_store_explicit(&yields, me, memory_order_release);
#ifdef FIXED
        atomic_thread_fence(memory_order_seq_cst);
#endif
        while (atomic_load_explicit(&wants[!me], memory_order_acquire) &&
               atomic_load_explicit(&yields, memory_order_acquire) == me) {
            __builtin_ia32_pause();
        }
        stock = stock + 1;
        atomic_store_explicit(&wants[me], 0, memory_order_release);
    }
    return 0;
}

int main(void) {
    pthread_t threads[2];
    for (long i = 0; i < 2; i++) pthread_create(threads + i, 0, clerk, (void *)i);
    for (int i = 0; i < 2; i++) pthread_join(threads[i], 0);
    assert(stock == 40);
}
