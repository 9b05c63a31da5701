// Completes empty arrays of requests, for which every array may be null. Prints what the calls return.
#include <mpi.h>
#include <stdio.h>

int main(int argc, char **argv)
{
    int rank, all = 0, any = 0, index = 7, tested = 7, awaited = 7;
    MPI_Status status;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Waitall(0, NULL, NULL);
    MPI_Testall(0, NULL, &all, NULL);
    MPI_Testany(0, NULL, &index, &any, &status);
    MPI_Testsome(0, NULL, &tested, NULL, NULL);
    MPI_Waitsome(0, NULL, &awaited, NULL, NULL);
    if (rank == 0)
        printf("%d %d %d %d %d\n", all, any, index == MPI_UNDEFINED, tested == MPI_UNDEFINED, awaited == MPI_UNDEFINED);
    MPI_Finalize();
}
