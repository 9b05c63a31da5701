// Workers spin on a plain variable for their jobs. The first job is there only when both workers are, although the first
// worker's events have earlier timestamps than the creation of the second. So a parallel replay always spins.
#include <pthread.h>
#include <stdio.h>

volatile int box;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

static void *worker(void *is_busy)
{
    if (is_busy) {
        while (!box)
            continue;
        pthread_mutex_lock(&lock);
        pthread_mutex_unlock(&lock);
    }
    return NULL;
}

int main(void)
{
    pthread_t threads[2];
    pthread_create(&threads[0], NULL, worker, &threads);
    pthread_create(&threads[1], NULL, worker, NULL);
    box = 1;
    for (int at = 0; at < 2; at++)
        pthread_join(threads[at], NULL);
    puts("done");
    return 0;
}
