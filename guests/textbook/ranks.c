// The OpenMP threads of the last rank race on a counter, which it then sends. With an argument they do not race.
#include <mpi.h>
#include <stdio.h>

long hits;

static __attribute__((noipa)) void count(void)
{
    hits++;
}

int main(int argc, char **argv)
{
    int provided, rank;
    long all;
    MPI_Init_thread(&argc, &argv, MPI_THREAD_FUNNELED, &provided);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
#pragma omp parallel for num_threads(2)
    for (int round = 0; round < 1000; round++) {
        if (rank == 1 && argc == 1) {
            count();
        } else {
#pragma omp critical
            count();
        }
    }
    MPI_Allreduce(&hits, &all, 1, MPI_LONG, MPI_SUM, MPI_COMM_WORLD);
    MPI_Finalize();
    return 0;
}
