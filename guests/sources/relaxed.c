// A race on `guest`, which relaxed operations do not order. Only the source shows that they are relaxed.
#include <pthread.h>
#include <unistd.h>
int visits, guest;
static void *visit(void *p) {
    __atomic_fetch_add(&visits, 1, __ATOMIC_RELAXED);
    guest++;
    __atomic_fetch_add(&visits, 1, __ATOMIC_RELAXED);
    return p;
}
int main(void) {
    pthread_t t;
    pthread_create(&t, 0, visit, 0);
    usleep(100000);
    visit(0);
    pthread_join(t, 0);
}
