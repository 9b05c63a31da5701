// A thread spins on a flag that another sets after many unrelated locks.
#include <pthread.h>
#include <stdio.h>
static pthread_mutex_t a = PTHREAD_MUTEX_INITIALIZER, b = PTHREAD_MUTEX_INITIALIZER;
static volatile int f;
static void *w(void *p) {
    for (int i = 0; i < 1000; i++) {
        pthread_mutex_lock(&a);
        pthread_mutex_unlock(&a);
    }
    f = 1;
    return p;
}
int main() {
    pthread_t t;
    pthread_create(&t, 0, w, 0);
    while (!f)
        ;
    pthread_mutex_lock(&b);
    pthread_mutex_unlock(&b);
    pthread_join(t, 0);
}
