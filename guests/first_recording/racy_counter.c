// Two threads increment a counter without a lock.
#include <pthread.h>

int hits;

static void *hit(void *unused) {
    hits++;
    return unused;
}

int main(void) {
    pthread_t other;
    pthread_create(&other, NULL, hit, NULL);
    hit(NULL);
    pthread_join(other, NULL);
}
