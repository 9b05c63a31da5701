// A setting changes three times without the lock. Workers read it in every round, and take a rwlock for one value.
#include "common.h"

static pthread_rwlock_t table = PTHREAD_RWLOCK_INITIALIZER;
static volatile int mode;
static long rounds[3];

static void *worker(void *unused) {
    for (int seen; (seen = mode) < 3; work(20000)) {
        if (seen == 1) {
            pthread_rwlock_rdlock(&table);
            pthread_rwlock_unlock(&table);
        }
        pthread_mutex_lock(&lock);
        rounds[seen]++;
        pthread_mutex_unlock(&lock);
    }
    return unused;
}

int main(void) {
    pthread_t threads[2];
    for (int i = 0; i < 2; i++) pthread_create(&threads[i], NULL, worker, NULL);
    for (int next = 1; next <= 3; next++) {
        work(10000000);
        mode = next;
    }
    for (int i = 0; i < 2; i++) pthread_join(threads[i], NULL);
    printf("%ld %ld %ld\n", rounds[0], rounds[1], rounds[2]);
}
