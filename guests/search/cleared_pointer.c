// A pointer is cleared between its test and its use.
#include <pthread.h>
static pthread_mutex_t m = PTHREAD_MUTEX_INITIALIZER;
static int v;
static int *volatile p = &v;
static long n;
static volatile long s;
static void tick(void) {
    pthread_mutex_lock(&m);
    n++;
    pthread_mutex_unlock(&m);
}
static void *w(void *a) {
    for (int k = 0; k < 200000; k++) {
        tick();
        if (p) {
            for (volatile int i = 0; i < 100; i++)
                ;
            s += *p;
        }
    }
    return a;
}
int main() {
    pthread_t t;
    pthread_create(&t, 0, w, 0);
    for (int k = 0; k < 200000; k++) {
        tick();
        p = 0;
        for (volatile int i = 0; i < 100; i++)
            ;
        p = &v;
    }
    pthread_join(t, 0);
}
