// The assertion fails only if every loader that has run stops between its two critical sections.
#define _GNU_SOURCE
#include <assert.h>
#include <pthread.h>

enum { LOADERS = 40 };
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static int announced;
static const char *catalogue;

static void *loader(void *unused) {
    pthread_mutex_lock(&lock);
    announced = 1;
    pthread_mutex_unlock(&lock);
    pthread_mutex_lock(&lock);
    catalogue = "loaded";
    pthread_mutex_unlock(&lock);
    return unused;
}

static void *client(void *unused) {
    pthread_mutex_lock(&lock);
    assert(!announced || catalogue);
    pthread_mutex_unlock(&lock);
    return unused;
}

int main(void) {
    pthread_t threads[LOADERS + 1];
    for (int i = 0; i <= LOADERS; i++) pthread_create(&threads[i], NULL, i < LOADERS ? loader : client, NULL);
    for (int i = 0; i <= LOADERS; i++) pthread_join(threads[i], NULL);
}
