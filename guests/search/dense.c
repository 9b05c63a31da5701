// Two threads fold their racing updates into one value.
#include "common.h"

static volatile unsigned long sum;

static void *body(void *number) {
    pthread_barrier_wait(&start);
    for (int round = 0; round < 30000; round++) {
        sum = sum * 3 + (long)number + round;
        work(500);
    }
    return NULL;
}

int main(void) {
    run_threads(2, body);
    printf("%lu\n", sum);
}
