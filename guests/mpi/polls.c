// Exact numbers of calls, for measuring the size of a trace. Needs two ranks,
// and its output does not vary.
//
// Usage: polls TESTS ROUNDS WILDCARDS. Rank 0 makes TESTS failed calls of
// MPI_Test on one receive, then ROUNDS deterministic exchanges with itself, then
// WILDCARDS wildcard receives of messages from itself.
#include "common.h"

enum { GO = 1, ANSWER, SELF };

static void send_to_self(long number, int source)
{
    long copy;
    MPI_Request request;
    MPI_Isend(&number, 1, MPI_LONG, 0, SELF, WORLD, &request);
    MPI_Recv(&copy, 1, MPI_LONG, source, SELF, WORLD, MPI_STATUS_IGNORE);
    MPI_Wait(&request, MPI_STATUS_IGNORE);
    check(copy == number);
}

int main(int argc, char **argv)
{
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(WORLD, &rank);
    MPI_Comm_size(WORLD, &size);
    check(argc == 4 && size >= 2);
    long tests = atol(argv[1]), rounds = atol(argv[2]), wildcards = atol(argv[3]), answer;

    if (rank == 0) {
        MPI_Request request;
        MPI_Irecv(&answer, 1, MPI_LONG, 1, ANSWER, WORLD, &request);
        for (long i = 0; i < tests; i++) {
            int done;
            MPI_Test(&request, &done, MPI_STATUS_IGNORE);
            check(!done);
        }
        MPI_Send(&tests, 1, MPI_LONG, 1, GO, WORLD);
        MPI_Wait(&request, MPI_STATUS_IGNORE);
        check(answer == tests);
        for (long i = 0; i < rounds; i++)
            send_to_self(i, 0);
        for (long i = 0; i < wildcards; i++)
            send_to_self(i, MPI_ANY_SOURCE);
        printf("polls: %ld failed tests, %ld rounds, %ld wildcard receives\n", tests, rounds, wildcards);
    } else if (rank == 1) {
        MPI_Recv(&answer, 1, MPI_LONG, 0, GO, WORLD, MPI_STATUS_IGNORE);
        MPI_Send(&answer, 1, MPI_LONG, 0, ANSWER, WORLD);
    }
    MPI_Finalize();
    return 0;
}
