// A row has no room for its two ghost cells, so glibc aborts in `free`.
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>

int main(int argc, char **argv)
{
    MPI_Init(&argc, &argv);
    int cells = 3000 + argc;
    double *row = malloc(cells * sizeof *row), sum = 0;
    for (int cell = 0; cell < cells + 2; cell++)
        row[cell] = 1.5 + cell; // the overrun
    for (int cell = 0; cell < cells; cell++)
        sum += row[cell];
    free(row);
    printf("sum %g\n", sum);
    MPI_Finalize();
}
