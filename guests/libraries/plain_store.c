// The plain reset of `served` races with its atomic increment.
#include <pthread.h>
#include <unistd.h>
long served;
static void *serve(void *p) {
    __atomic_fetch_add(&served, 1, __ATOMIC_SEQ_CST);
    return p;
}
int main(void) {
    pthread_t t;
    pthread_create(&t, 0, serve, 0);
    usleep(50000);
    served = 0;
    pthread_join(t, 0);
}
