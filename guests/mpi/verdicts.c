// Jobs of two ranks in which a value differs between a recording and its replay: `verdicts KIND`.
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

// A test changes this in the executable, where not even a self-contained trace sees it.
static volatile const char marker[] = "marker=A";

int main(int count, char **arguments) {
    int rank, sum, value = marker[7];
    MPI_Init(&count, &arguments);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    const char *kind = arguments[1];
    int has_file = access("file", F_OK) == 0;
    if (!strcmp(kind, "output") && rank == 1) {
        char host[256];
        gethostname(host, sizeof host);
        printf("on %s at %p in application %s\n", host, (void *)&rank, getenv("PALS_APID") ?: "none");
        printf("file: %d\n", has_file);
    }
    if (!strncmp(kind, "abort", 5) && rank == 0) {
        FILE *stream = kind[5] ? stderr : stdout;
        fprintf(stream, "counts %s%s", has_file ? "11 1" : "1 11", kind[5] ? "" : "\n");
        fflush(stream);
        MPI_Abort(MPI_COMM_WORLD, 3);
    }
    if (!strcmp(kind, "padding")) {
        long double values[4];
        memset(values, has_file, sizeof values);
        for (int at = 0; at < 4; at++) memcpy(&values[at], &(long double){at + (access("more", F_OK) == 0)}, 10);
        MPI_Bcast(values, 4, MPI_LONG_DOUBLE, 0, MPI_COMM_WORLD);
    }
    if (!strcmp(kind, "send") && rank == 0) MPI_Send(&value, 1, MPI_INT, 1, 0, MPI_COMM_WORLD);
    if (!strcmp(kind, "send") && rank == 1) MPI_Recv(&sum, 1, MPI_INT, 0, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
    if (!strcmp(kind, "reduce")) MPI_Reduce(&value, &sum, 1, MPI_INT, MPI_SUM, 1, MPI_COMM_WORLD);
    if (!strcmp(kind, "in-place")) MPI_Allreduce(MPI_IN_PLACE, &value, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
    if (!strcmp(kind, "persistent")) {
        MPI_Request request;
        int later = 0;
        if (rank == 0) MPI_Send_init(&later, 1, MPI_INT, 1, 0, MPI_COMM_WORLD, &request);
        if (rank == 1) MPI_Recv_init(&sum, 1, MPI_INT, 0, 0, MPI_COMM_WORLD, &request);
        later = value;
        MPI_Start(&request);
        MPI_Wait(&request, MPI_STATUS_IGNORE);
        MPI_Request_free(&request);
    }
    if (!strcmp(kind, "written")) {
        MPI_File file;
        MPI_File_open(MPI_COMM_WORLD, "values", MPI_MODE_CREATE | MPI_MODE_WRONLY, MPI_INFO_NULL, &file);
        MPI_File_write_at(file, 4 * rank, &value, 1, MPI_INT, MPI_STATUS_IGNORE);
        MPI_File_close(&file);
    }
    MPI_Finalize();
    return 0;
}
