// Detached threads get the stacks of earlier ones. Nearly every checkpoint is taken in one of them.
#include <pthread.h>
#include <semaphore.h>

static int *volatile pointer;
static sem_t done;

static void *work(void *unused)
{
    for (volatile int round = 0; round < 100000; round++) {}
    sem_post(&done);
    return unused;
}

int main(void)
{
    sem_init(&done, 0, 0);
    pointer = (int *)64; // all: stored
    for (int round = 0; round < 400; round++) {
        pthread_t thread;
        pthread_create(&thread, NULL, work, NULL);
        pthread_detach(thread);
        sem_wait(&done);
    }
    return *pointer; // all: read
}
