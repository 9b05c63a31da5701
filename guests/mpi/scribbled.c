// Prints all of the buffer of an in-place MPI_Reduce_scatter_block, of which the standard defines only the start.
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>

enum { N = 1 << 19 };

int main(void) {
    int rank, *cells = malloc(2 * N * sizeof *cells);
    long sum = 0;
    MPI_Init(0, 0);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    for (int i = 0; i < 2 * N; i++) cells[i] = 1;
    MPI_Reduce_scatter_block(MPI_IN_PLACE, cells, N, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
    for (int i = 0; i < 2 * N; i++) sum += cells[i];
    if (rank == 1) printf("%ld\n", sum);
    return MPI_Finalize();
}
