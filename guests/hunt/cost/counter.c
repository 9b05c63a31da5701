// A correct program that does nothing but atomic additions, or with an argument locks.
#include <pthread.h>
#include <stdatomic.h>

enum { THREADS = 4, ROUNDS = 500000 };

static atomic_long total;
static long locked_total;
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;

static void *count(void *locks) {
    for (long i = 0; i < ROUNDS; i++) {
        if (locks) {
            pthread_mutex_lock(&mutex);
            locked_total++;
            pthread_mutex_unlock(&mutex);
        } else {
            total++;
        }
    }
    return 0;
}

int main(int argc, char **argv) {
    pthread_t threads[THREADS];
    for (int i = 0; i < THREADS; i++) pthread_create(&threads[i], 0, count, argc > 1 ? argv[1] : 0);
    for (int i = 0; i < THREADS; i++) pthread_join(threads[i], 0);
    return total + locked_total != THREADS * ROUNDS;
}
