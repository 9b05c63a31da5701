// Accesses to pending buffers that change what the job does. Usage: pending_effects read|write
#include <mpi.h>
#include <stdio.h>
#include <string.h>

#define WORLD MPI_COMM_WORLD
enum { N = 100000 };
static volatile int buffer[N];
static MPI_Request request;

static void read_early(int rank) {
    int seven = 7, seen = 0;
    if (rank == 1) return (void)MPI_Send(&seven, 1, MPI_INT, 0, 0, WORLD);
    MPI_Irecv((void *)buffer, 1, MPI_INT, 1, 0, WORLD, &request);
    for (int found; seen == 0; MPI_Iprobe(1, 1, WORLD, &found, MPI_STATUS_IGNORE))
        seen = buffer[0];
    MPI_Wait(&request, MPI_STATUS_IGNORE);
    printf("%d\n", seen);
}

// The message is so large that it is copied only when the receive has begun, which is after the barrier.
static void write_late(int rank) {
    if (rank == 1) {
        for (int i = 0; i < N; i++) buffer[i] = 300;
        MPI_Isend((void *)buffer, N, MPI_INT, 0, 0, WORLD, &request);
    }
    if (rank == 1)
        buffer[N - 5] = -1;
    MPI_Barrier(WORLD);
    if (rank == 1) return (void)MPI_Wait(&request, MPI_STATUS_IGNORE);
    MPI_Recv((void *)buffer, N, MPI_INT, 1, 0, WORLD, MPI_STATUS_IGNORE);
    if (buffer[N - 5] < 0) MPI_Abort(WORLD, 3);
}

int main(int argc, char **argv) {
    int rank;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(WORLD, &rank);
    if (strcmp(argv[1], "read") == 0) read_early(rank);
    else write_late(rank);
    MPI_Finalize();
}
