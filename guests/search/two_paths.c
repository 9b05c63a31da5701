// A racy flag chooses between two paths with the same events and no output. Only their call sites differ.
#include "common.h"

static volatile int is_late;
static long early, late;

static void *body(void *number) {
    pthread_barrier_wait(&start);
    if (number) {
        work_up_to(5000000);
        is_late = 1;
    }
    while (!number && late < 2000) {
        work(1000);
        if (is_late) {
            pthread_mutex_lock(&lock);
            late++;
        } else {
            pthread_mutex_lock(&lock);
            early++;
        }
        pthread_mutex_unlock(&lock);
    }
    return NULL;
}

int main(void) {
    run_threads(2, body);
    printf("%ld\n", early);
}
