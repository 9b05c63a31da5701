/* Two threads allocate from the Boehm collector, which scans the data of every loaded module. */
#define GC_THREADS
#include <gc.h>
#include <mpi.h>
#include <stdio.h>

static void *churn(void *unused) {
    for (int i = 0; i < 100000; i++) GC_MALLOC(200);
    return unused;
}

int main(int argc, char **argv) {
    pthread_t other;
    int rank;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    GC_INIT();
    pthread_create(&other, 0, churn, 0);
    churn(0);
    pthread_join(other, 0);
    if (rank == 0) printf("%lu collections\n", (unsigned long)GC_get_gc_no());
    MPI_Finalize();
}
