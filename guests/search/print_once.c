// Each of five warnings should be printed once, but its flag has no lock.
#include "common.h"

static volatile int warned[5];

static void *body(void *number) {
    for (int topic = 0; topic < 5; topic++) {
        pthread_barrier_wait(&start);
        work_up_to(2000000);
        if (!warned[topic]) {
            work(500000);
            warned[topic] = 1;
            printf("thread %ld warns of %d\n", (long)number, topic);
        }
    }
    return NULL;
}

int main(void) {
    run_threads(3, body);
}
