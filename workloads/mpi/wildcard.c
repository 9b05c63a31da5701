// The cost of one receive: each rank sends itself COUNT messages, and receives
// them from MPI_ANY_SOURCE or from its own rank. One rank is enough.
// Usage: wildcard COUNT any|fixed
#include "workload.h"

int main(int argc, char **argv)
{
    if (argc != 3 || (strcmp(argv[2], "any") != 0 && strcmp(argv[2], "fixed") != 0)) {
        fprintf(stderr, "usage: wildcard COUNT any|fixed\n");
        return 2;
    }
    start(&argc, &argv);
    long count = atol(argv[1]);
    int source = strcmp(argv[2], "any") == 0 ? MPI_ANY_SOURCE : rank;
    uint64_t checksum = 0;
    for (long i = 0; i < count; i++) {
        long copy;
        MPI_Request request;
        MPI_Status status;
        MPI_Isend(&i, 1, MPI_LONG, rank, 0, WORLD, &request);
        MPI_Recv(&copy, 1, MPI_LONG, source, 0, WORLD, &status);
        MPI_Wait(&request, MPI_STATUS_IGNORE);
        checksum += (uint64_t)copy;
    }
    finish(checksum);
    return 0;
}
