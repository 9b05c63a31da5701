// A thread waits with other rights to a protection key than the main thread has, as V8's workers do.
#include <pthread.h>
#include <semaphore.h>
#include <sys/mman.h>

static sem_t may_look;
static int key, rights;

int midway(void) { return 0; }
int finished(void) { return 0; }

static void *look(void *unused) {
    sem_wait(&may_look);
    rights = pkey_get(key);
    return unused;
}

int main(void) {
    pthread_t thread;
    if ((key = pkey_alloc(0, PKEY_DISABLE_WRITE)) < 0) return 1;
    sem_init(&may_look, 0, 0);
    pthread_create(&thread, NULL, look, NULL);
    pkey_set(key, 0);
    midway();
    sem_post(&may_look);
    pthread_join(thread, NULL);
    return finished();
}
