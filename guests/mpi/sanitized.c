// Rank 1 computes an index with which rank 0 overruns a block. It is built with AddressSanitizer.
#include <mpi.h>
#include <stdlib.h>

int main(int argc, char **argv) {
    int rank, cell;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    cell = 16 + rank;
    MPI_Bcast(&cell, 1, MPI_INT, 1, MPI_COMM_WORLD);
    double *cells = calloc(16, sizeof *cells);
    if (rank == 0) cells[cell] = 1;
    MPI_Barrier(MPI_COMM_WORLD);
    free(cells);
    MPI_Finalize();
}
