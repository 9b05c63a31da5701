// Names its threads in each way: a thread names itself, another is named by its creator, and a third inherits its name.
#include <pthread.h>
#include <sys/prctl.h>

static pthread_barrier_t barrier;

void unnamed(void) {}
void named(void) {}

static void *work(void *name) {
    if (name) pthread_setname_np(pthread_self(), name);
    pthread_barrier_wait(&barrier);
    pthread_barrier_wait(&barrier);
    return NULL;
}

int main(void) {
    pthread_t threads[3];
    pthread_barrier_init(&barrier, NULL, 4);
    unnamed();
    prctl(PR_SET_NAME, "inherited");
    for (int i = 0; i < 3; i++) pthread_create(&threads[i], NULL, work, i ? NULL : "worker");
    pthread_setname_np(threads[1], "<&\"$#*}\033");
    prctl(PR_SET_NAME, "a name that is too long");
    pthread_barrier_wait(&barrier);
    named();
    pthread_barrier_wait(&barrier);
    for (int i = 0; i < 3; i++) pthread_join(threads[i], NULL);
}
