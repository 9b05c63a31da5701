// Each thread mostly uses its own counter and reads a common setting, so that their lines get a bias. Now and then it
// changes the setting, or takes its neighbour's counter. The output depends on every value, and on the bytes that relive
// leaves below the stack pointer.
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

enum { THREADS = 3, ROUNDS = 60000 };

static struct {
    _Alignas(128) atomic_ulong value;
} counters[THREADS], setting;
static pthread_barrier_t start;

static inline unsigned long with_unused_stack(unsigned long hash)
{
    __asm__ volatile(".set offset, 136; .rept 40; rol $7, %0; add -offset(%%rsp), %0; .set offset, offset + 8; .endr"
                     : "+r"(hash) : : "cc", "memory");
    return hash;
}

static void *work(void *argument)
{
    unsigned long own = (unsigned long)argument, hash = own;
    pthread_barrier_wait(&start);
    for (int round = 1; round <= ROUNDS; round++) {
        unsigned long chosen = round % 9973 == 0 ? (own + 1) % THREADS : own;
        hash = with_unused_stack(hash) + atomic_fetch_add(&counters[chosen].value, 1);
        hash = with_unused_stack(hash) + atomic_load(&setting.value);
        // With three events in a round, the samples meet each of them.
        hash = with_unused_stack(hash) + atomic_load(&counters[own].value);
        if (round % 20011 == 0)
            atomic_store(&setting.value, hash);
    }
    return (void *)hash;
}

int main(void)
{
    pthread_t threads[THREADS];
    pthread_barrier_init(&start, NULL, THREADS);
    for (long number = 0; number < THREADS; number++)
        pthread_create(&threads[number], NULL, work, (void *)number);
    for (long number = 0; number < THREADS; number++) {
        void *hash;
        pthread_join(threads[number], &hash);
        printf("%p\n", hash);
    }
}
