// Two threads race on a counter, and pass a function for breakpoints now and then. Nothing depends on the counter.
#include <pthread.h>
#include <stddef.h>

volatile unsigned long counter;

void milestone(void)
{
    for (int round = 0; round < 20; round++)
        counter ^= round;
}

static void *race(void *amount)
{
    for (int stage = 0; stage < 40; stage++) {
        for (int round = 0; round < 150000; round++)
            counter = counter * 3 + (unsigned long)amount;
        milestone();
    }
    return NULL;
}

int main(void)
{
    pthread_t threads[2];
    for (long index = 0; index < 2; index++)
        pthread_create(&threads[index], NULL, race, (void *)(index + 1));
    for (int index = 0; index < 2; index++)
        pthread_join(threads[index], NULL);
    return 0;
}
