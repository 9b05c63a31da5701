// Jobs of two ranks in which rank 1 fails. The argument chooses how.
#include <mpi.h>
#include <stdlib.h>
#include <string.h>

#define WORLD MPI_COMM_WORLD

static int number_from_rank_0(int rank, int value)
{
    int number = rank == 0 ? value : 0; /* the number */
    MPI_Bcast(&number, 1, MPI_INT, 0, WORLD);
    return number;
}

static void truncated(int rank)
{
    static int message[8];
    int count = number_from_rank_0(rank, 3);
    if (rank == 0)
        MPI_Send(message, 8, MPI_INT, 1, 0, WORLD);
    else
        MPI_Recv(message, count, MPI_INT, 0, 0, WORLD, MPI_STATUS_IGNORE); /* truncated */
}

static void bad_buffer(int rank)
{
    if (rank == 1)
        MPI_Send((void *)4096, 1, MPI_INT, 0, 0, WORLD); /* bad buffer */
}

static void freed(int rank, int is_freed_twice)
{
    if (rank == 0)
        return;
    int **volatile table = calloc(8, sizeof *table);
    free(table); /* first free */
    if (is_freed_twice)
        free(table);
    else
        *(volatile int *)table[4] = 1;
}

// The thread that crashes is not the first, and does so in an atomic instruction.
static void negative_index(int rank)
{
    int **before = calloc(64, sizeof *before), **cells = calloc(64, sizeof *cells);
    volatile int index = number_from_rank_0(rank, -3);
    for (int i = 0; i < 64; i++)
        ((int *volatile *)before)[i] = NULL;
#pragma omp parallel for num_threads(2) schedule(static)
    for (int i = 0; i < 2; i++) {
        if (rank == 1 && i == 1)
            __atomic_fetch_add(cells[index], 1, __ATOMIC_RELAXED);
    }
}

int main(int argc, char **argv)
{
    int rank, provided;
    MPI_Init_thread(&argc, &argv, MPI_THREAD_FUNNELED, &provided);
    MPI_Comm_rank(WORLD, &rank);
    if (strcmp(argv[1], "truncated") == 0)
        truncated(rank);
    else if (strcmp(argv[1], "buffer") == 0)
        bad_buffer(rank);
    else if (strcmp(argv[1], "index") == 0)
        negative_index(rank);
    else
        freed(rank, strcmp(argv[1], "twice") == 0);
    MPI_Barrier(WORLD);
    MPI_Finalize();
}
