// A thread runs an instruction that the translator refuses, and then works with the others. Prints 4000.
#include <pthread.h>
#include <stdio.h>

enum { THREADS = 4, ROUNDS = 1000 };
static pthread_barrier_t barrier;
static _Atomic long count;

static void *work(void *is_first)
{
    for (int round = 0; round < ROUNDS; round++) {
        if (is_first && round == 10)
            __asm__ volatile("prefetcht0 %gs:0");
        count++;
        pthread_barrier_wait(&barrier);
    }
    return NULL;
}

int main(void)
{
    pthread_t threads[THREADS];
    pthread_barrier_init(&barrier, NULL, THREADS);
    for (long index = 0; index < THREADS; index++)
        pthread_create(&threads[index], NULL, work, (void *)(long)(index == 0));
    for (int index = 0; index < THREADS; index++)
        pthread_join(threads[index], NULL);
    printf("%ld\n", count);
}
