// A worker counts for ever, while the main thread waits for it.
#include <pthread.h>
#include <unistd.h>

volatile unsigned long rounds;

void *count(void *unused)
{
    write(1, "counting\n", 9);
    for (;;)
        rounds++;
}

int main(void)
{
    pthread_t worker;
    pthread_create(&worker, NULL, count, NULL);
    return pthread_join(worker, NULL);
}
