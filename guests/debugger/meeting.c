// Three threads meet at a barrier four times. The tests of the gdb server depend on the line numbers.
#include <pthread.h>

pthread_barrier_t barrier;

void *work(void *unused)
{
    for (int round = 0; round < 4; round++) {
        pthread_barrier_wait(&barrier);
        unused = NULL;
    }
    return unused;
}

int main(void)
{
    pthread_t threads[3];
    pthread_barrier_init(&barrier, NULL, 3);
    for (int index = 0; index < 3; index++)
        pthread_create(&threads[index], NULL, work, NULL);
    for (int index = 0; index < 3; index++)
        pthread_join(threads[index], NULL);
    return 0;
}
