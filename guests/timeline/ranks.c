// MPI programs for the timeline: `ranks KIND` hangs unless a second argument asks for its correct twin. `ring` and
// `farm` always end. Each rank prints a line before the call in which it hangs.
#include "work.h"
#include <mpi.h>
#include <string.h>
#include <unistd.h>

enum { ROUNDS = 10 };
static int rank, size, value;

// A token goes round a communicator in which the ranks have the opposite order.
static void ring(void) {
    MPI_Comm reversed;
    int own;
    MPI_Comm_split(MPI_COMM_WORLD, 0, -rank, &reversed);
    MPI_Comm_rank(reversed, &own);
    for (int round = 0; round < ROUNDS; round++) {
        if (own > 0) MPI_Recv(&value, 1, MPI_INT, own - 1, 0, reversed, MPI_STATUS_IGNORE);
        MPI_Send(&value, 1, MPI_INT, (own + 1) % size, 0, reversed);
        if (own == 0) MPI_Recv(&value, 1, MPI_INT, size - 1, 0, reversed, MPI_STATUS_IGNORE);
    }
    MPI_Comm_free(&reversed);
}

// Rank 0 answers whichever rank has a result first.
static void farm(void) {
    for (int round = 0; round < ROUNDS * (rank == 0 ? size - 1 : 1); round++) {
        MPI_Request request;
        MPI_Status status;
        if (rank == 0) {
            MPI_Irecv(&value, 1, MPI_INT, MPI_ANY_SOURCE, MPI_ANY_TAG, MPI_COMM_WORLD, &request);
            MPI_Wait(&request, &status);  // collects
            work(10);
            MPI_Send(&value, 1, MPI_INT, status.MPI_SOURCE, 1, MPI_COMM_WORLD);
        } else {
            work(20 + 15 * rank);
            MPI_Sendrecv_replace(&value, 1, MPI_INT, 0, round, 0, 1, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
        }
    }
    MPI_Allreduce(MPI_IN_PLACE, &value, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
}

int main(int count, char **arguments) {
    MPI_Init(&count, &arguments);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    const char *kind = arguments[1];
    int other = 1 - rank, goes_first = count > 2 && rank == 0;
    if (!strcmp(kind, "ring")) ring();
    if (!strcmp(kind, "farm")) farm();
    if (!strcmp(kind, "receives")) {
        if (goes_first) MPI_Send(&value, 1, MPI_INT, other, 0, MPI_COMM_WORLD);
        write(1, ".\n", 2);
        MPI_Recv(&value, 1, MPI_INT, other, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);  // both receive
        if (!goes_first) MPI_Send(&value, 1, MPI_INT, other, 0, MPI_COMM_WORLD);
    }
    if (!strcmp(kind, "collective")) {
        MPI_Request request;
        if (goes_first) MPI_Recv(&value, 1, MPI_INT, 1, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
        if (rank == 1) MPI_Issend(&value, 1, MPI_INT, 0, 0, MPI_COMM_WORLD, &request);
        write(1, ".\n", 2);
        if (rank == 1) MPI_Wait(&request, MPI_STATUS_IGNORE);  // never received
        MPI_Barrier(MPI_COMM_WORLD);  // barrier
    }
    if (!strcmp(kind, "functions") || !strcmp(kind, "finalize")) {
        write(1, ".\n", 2);
        if (rank == 0) MPI_Allreduce(MPI_IN_PLACE, &value, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
        if (!strcmp(kind, "functions")) MPI_Barrier(MPI_COMM_WORLD);
    }
    if (!strcmp(kind, "roots")) {
        write(1, ".\n", 2);
        MPI_Bcast(&value, 1, MPI_INT, other, MPI_COMM_WORLD);
    }
    MPI_Finalize();
    return 0;
}
