// Two ranks compute with a bad number before and after its message. The comments are as in crashes.c.
#include <mpi.h>
#include <stdlib.h>

int main(int argc, char **argv)
{
    int rank;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    volatile double *row = malloc(2 * sizeof *row);
    row[0] = row[1] = 2;
    if (rank == 1) {
        row[0] = -9e30; // halo: stored
        row[0] /= row[1]; // halo: computed
    }
    MPI_Bcast((double *)row, 1, MPI_DOUBLE, 1, MPI_COMM_WORLD); // halo: sent
    MPI_Barrier(MPI_COMM_WORLD);
    if (row[0] + row[1] < 0) { // halo: computed
        if (rank == 0)
            MPI_Abort(MPI_COMM_WORLD, 3);
    }
    MPI_Barrier(MPI_COMM_WORLD);
    MPI_Finalize();
}
