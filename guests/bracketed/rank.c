/* An MPI rank that observes the time stamp counter, which an order trace does not hold otherwise. With an argument it
 * does so in several threads. */
#include "workers.h"

#include <mpi.h>

static relive_object object;
static unsigned long long hash;

static void *worker(void *number) {
    for (int round = 0; round < 200; round++) {
        unsigned long long time = __builtin_ia32_rdtsc();
        relive_observe(&time, sizeof time);
        relive_write_enter(&object);
        hash = hash * 31 + time + (size_t)number;
        relive_write_exit(&object);
    }
    return NULL;
}

int main(int count, char **arguments) {
    int provided;
    MPI_Init_thread(&count, &arguments, MPI_THREAD_FUNNELED, &provided);
    if (count > 1) run_workers(worker);
    worker(NULL);
    printf("%llx\n", hash);
    return MPI_Finalize();
}
