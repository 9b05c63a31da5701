// A consumer tests the length of a queue without its lock, and reports each time that it is idle.
#include "common.h"

static volatile int length;

static void *body(void *number) {
    pthread_barrier_wait(&start);
    for (int round = 0; round < 30; round++) {
        work_up_to(400000);
        if (number && length == 0) {
            dprintf(1, "idle in round %d\n", round);
            continue;
        }
        pthread_mutex_lock(&lock);
        length += number ? -1 : 1;
        pthread_mutex_unlock(&lock);
    }
    return NULL;
}

int main(void) {
    run_threads(2, body);
    printf("%d left\n", length);
}
