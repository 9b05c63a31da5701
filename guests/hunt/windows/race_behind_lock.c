// The two writes of x race, but unrelated critical sections order them. The argument is a sleep in microseconds.
#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>
static pthread_mutex_t m = PTHREAD_MUTEX_INITIALIZER;
int x, a, b, d;
static void *u(void *p) {
    x = 1;
    pthread_mutex_lock(&m);
    a++;
    pthread_mutex_unlock(&m);
    return p;
}
static void *w(void *p) {
    if (d)
        usleep(d);
    else
        for (volatile int i = 0; i < 3000000; i++)
            ;
    pthread_mutex_lock(&m);
    b++;
    pthread_mutex_unlock(&m);
    x = 2;
    return p;
}
int main(int c, char **v) {
    d = atoi(v[1]);
    pthread_t t, s;
    pthread_create(&t, 0, u, 0);
    pthread_create(&s, 0, w, 0);
    pthread_join(t, 0);
    pthread_join(s, 0);
}
