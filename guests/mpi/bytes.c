// Rank 1 sends the word in the file named by the argument to rank 0, as MPI_BYTE.
// A test changes the file before the replay. Needs two ranks.
#include <mpi.h>
#include <stdio.h>
#include <string.h>

int main(int argc, char **argv)
{
    int rank;
    char word[64] = "";
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    if (rank == 1) {
        FILE *file = fopen(argv[1], "r");
        if (!file || fscanf(file, "%63s", word) != 1)
            MPI_Abort(MPI_COMM_WORLD, 99);
        MPI_Send(word, (int)strlen(word), MPI_BYTE, 0, 0, MPI_COMM_WORLD);
    } else if (rank == 0) {
        MPI_Recv(word, sizeof word - 1, MPI_BYTE, 1, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
        puts(word);
    }
    MPI_Finalize();
    return 0;
}
