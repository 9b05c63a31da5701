// Requests that are complete at once, and so share a handle: collective operations on a communicator with one member,
// a send and a receive without a peer. Each buffer is used, and changed, right after its own request's completion.
#include <mpi.h>
#include <stdio.h>
#include <unistd.h>

int main(int count, char **arguments) {
    int rank;
    MPI_Comm row;
    MPI_Request first, second, send, receive;
    MPI_Init(&count, &arguments);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_split(MPI_COMM_WORLD, rank, 0, &row);
    double own_sum = 12, own_peak = 5, sum = -16, peak = 0, unused = 0;
    MPI_Isend(&own_sum, 1, MPI_DOUBLE, MPI_PROC_NULL, 0, row, &send);
    MPI_Iallreduce(&own_sum, &sum, 1, MPI_DOUBLE, MPI_SUM, row, &first);
    MPI_Iallreduce(&own_peak, &peak, 1, MPI_DOUBLE, MPI_MAX, row, &second);
    MPI_Request_free(&send);
    MPI_Irecv(&unused, 1, MPI_DOUBLE, MPI_PROC_NULL, 0, row, &receive);
    MPI_Wait(&first, MPI_STATUS_IGNORE);
    double mean = sum / 4;
    sum = access("file", F_OK);
    MPI_Wait(&second, MPI_STATUS_IGNORE);
    if (rank == 0) printf("mean %g, peak %g\n", mean, peak);
    MPI_Wait(&receive, MPI_STATUS_IGNORE);
    return MPI_Finalize();
}
