// Two threads count, with a mutex if there is an argument. Nothing prints the sum, so a replay cannot notice that it differs.
#include <pthread.h>

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static int locks;
int hits;

static void *count(void *unused)
{
    for (int round = 0; round < 3; round++) {
        if (locks)
            pthread_mutex_lock(&mutex);
        hits++; // counts
        if (locks)
            pthread_mutex_unlock(&mutex);
    }
    return unused;
}

int main(int argc, char **argv)
{
    pthread_t threads[2];
    locks = argc > 1;
    for (int at = 0; at < 2; at++)
        pthread_create(&threads[at], NULL, count, argv);
    for (int at = 0; at < 2; at++)
        pthread_join(threads[at], NULL);
    return 0;
}
