// A plain flag ends a loop of locks.
#include <pthread.h>
#include <stdio.h>
static pthread_mutex_t m = PTHREAD_MUTEX_INITIALIZER;
static volatile int stop;
static long n;
static void *w(void *a) {
    while (!stop) {
        for (volatile int i = 0; i < 2000; i++)
            ;
        pthread_mutex_lock(&m);
        n++;
        pthread_mutex_unlock(&m);
    }
    return a;
}
int main() {
    pthread_t t;
    pthread_create(&t, 0, w, 0);
    for (volatile int i = 0; i < 20000000; i++)
        ;
    stop = 1;
    pthread_join(t, 0);
    printf("%ld\n", n);
}
