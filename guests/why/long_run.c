// The worst case for the speed of `relive why`: the bad value is stored at the start of a long run, and read at its end.
// Usage: long_run compute|lock|malloc ROUNDS [late]. With `late` it is stored just before the crash.
#include <pthread.h>
#include <stdlib.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static char kind;
static long rounds;

static void *work(void *unused)
{
    volatile unsigned sums[256] = {0};
    for (long round = 0; round < rounds; round++) {
        for (int step = 0; step < 64; step++)
            sums[(round + step) % 256] += step * 16777619u;
        if (kind == 'l') {
            pthread_mutex_lock(&lock);
            pthread_mutex_unlock(&lock);
        } else if (kind == 'm') {
            void *volatile block = malloc(round % 200);
            free(block);
        }
    }
    return NULL;
}

int main(int argc, char **argv)
{
    int *volatile *slot = malloc(sizeof *slot);
    *slot = NULL;
    kind = argv[1][0];
    rounds = atol(argv[2]);
    pthread_t thread;
    pthread_create(&thread, NULL, work, NULL);
    work(NULL);
    pthread_join(thread, NULL);
    if (argc > 3)
        *slot = NULL;
    return **slot;
}
