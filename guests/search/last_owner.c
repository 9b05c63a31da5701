// A reference count is lowered under a lock but tested after it, so two threads may take themselves for the last owner.
#include "common.h"

static volatile int owners[8] = {2, 2, 2, 2, 2, 2, 2, 2};

static void *body(void *number) {
    for (int object = 0; object < 8; object++) {
        pthread_barrier_wait(&start);
        work_up_to(200000);
        pthread_mutex_lock(&lock);
        owners[object]--;
        pthread_mutex_unlock(&lock);
        work_up_to(200000);
        if (owners[object] == 0) printf("thread %ld destroys %d\n", (long)number, object);
    }
    return NULL;
}

int main(void) {
    run_threads(2, body);
}
