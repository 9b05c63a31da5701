// One thread changes the log level ten times while another one serves requests. The argument multiplies the length.
#include "common.h"

static volatile int is_verbose;
static long served, scale;

static void *body(void *number) {
    pthread_barrier_wait(&start);
    for (int change = 0; number && change < 10; change++) {
        work(scale * 3000000);
        is_verbose = !is_verbose;
    }
    for (long request = 0; !number && request < scale * 2000; request++) {
        work(20000);
        pthread_mutex_lock(&lock);
        served++;
        pthread_mutex_unlock(&lock);
        if (is_verbose) dprintf(1, "request %ld\n", request);
    }
    return NULL;
}

int main(int count, char **words) {
    scale = count > 1 ? atol(words[1]) : 1;
    run_threads(2, body);
}
