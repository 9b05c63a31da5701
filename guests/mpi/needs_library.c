/* Stands for a threaded job that replays only on the real library: it looks into a communicator of Open MPI, which a replay
 * from the inputs never initialises. */
#include <mpi.h>
#include <pthread.h>
#include <stdio.h>

static void *idle(void *unused) {
    return unused;
}

int main(int argc, char **argv) {
    pthread_t other;
    int rank;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    pthread_create(&other, NULL, idle, NULL);
    pthread_join(other, NULL);
    if (rank == 0) puts("begins");
    fflush(stdout);
    MPI_Barrier(MPI_COMM_WORLD);
    if (*(long *)MPI_COMM_WORLD != 0) MPI_Barrier(MPI_COMM_WORLD);
    if (rank == 0) puts("ends");
    MPI_Finalize();
}
