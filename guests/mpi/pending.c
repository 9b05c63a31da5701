// Accesses to the buffers of non-blocking and one-sided operations, between two ranks.
// Usage: pending right|wrong
// The comments mark the lines that a report must name: the start, the access and the completion.
#include <mpi.h>
#include <stdlib.h>
#include <string.h>

#define WORLD MPI_COMM_WORLD
enum { N = 64 };
static int other, is_wrong;
static volatile double sink;

// An access comes before the completion in a wrong run, and otherwise after it.
#define BEFORE if (is_wrong)
#define AFTER if (!is_wrong)

static void receive(void) {
    static double halo[N], edge[N];
    MPI_Request request;
    MPI_Irecv(halo, N, MPI_DOUBLE, other, 0, WORLD, &request); // receive starts
    MPI_Send(edge, N, MPI_DOUBLE, other, 0, WORLD);
    BEFORE sink = halo[3]; // receive accesses
    MPI_Wait(&request, MPI_STATUS_IGNORE); // receive completes
    AFTER sink = halo[3];
}

// The program may read what it sends.
static void send(void) {
    double *edge = calloc(N, sizeof *edge), halo[N];
    MPI_Request request;
    MPI_Isend(edge, N, MPI_DOUBLE, other, 0, WORLD, &request); // send starts
    sink = edge[0];
    MPI_Recv(halo, N, MPI_DOUBLE, other, 0, WORLD, MPI_STATUS_IGNORE);
    BEFORE memset(edge, other, (N - other) * sizeof *edge); // send accesses
    for (int done = 0; !done;) MPI_Test(&request, &done, MPI_STATUS_IGNORE); // send completes
    AFTER memset(edge, other, N * sizeof *edge);
    free(edge);
}

// The gaps of a datatype stay the program's.
static void column(void) {
    static volatile double grid[8][8];
    double edge[8] = {0};
    MPI_Datatype type;
    MPI_Request request;
    MPI_Type_vector(8, 1, 8, MPI_DOUBLE, &type);
    MPI_Type_commit(&type);
    MPI_Irecv((void *)grid, 1, type, other, 0, WORLD, &request); // column starts
    MPI_Type_free(&type);
    MPI_Send(edge, 8, MPI_DOUBLE, other, 0, WORLD);
    for (int row = 0; row < 8; row++) grid[row][1] = grid[row][7];
    BEFORE grid[5][0] = 1; // column accesses
    MPI_Waitall(1, &request, MPI_STATUSES_IGNORE); // column completes
    AFTER grid[5][0] = 1;
}

// A persistent request has its buffer only while it is active.
static void persistent(void) {
    static volatile int in;
    int out = 0;
    MPI_Request request;
    MPI_Recv_init((void *)&in, 1, MPI_INT, other, 0, WORLD, &request);
    for (int round = 0; round < 3; round++) {
        in = 0;
        MPI_Start(&request); // persistent starts
        MPI_Send(&out, 1, MPI_INT, other, 0, WORLD);
        BEFORE sink = in; // persistent accesses
        MPI_Wait(&request, MPI_STATUS_IGNORE); // persistent completes
    }
    MPI_Request_free(&request);
}

// A call completes only the request that it names.
static void any(void) {
    static volatile int in[2];
    int out = 0, index;
    MPI_Request requests[2];
    for (int tag = 0; tag < 2; tag++) MPI_Irecv((void *)&in[tag], 1, MPI_INT, other, tag, WORLD, &requests[tag]); // any starts
    for (int tag = 0; tag < 2; tag++) MPI_Send(&out, 1, MPI_INT, other, tag, WORLD);
    MPI_Waitany(2, requests, &index, MPI_STATUS_IGNORE);
    sink = in[index];
    BEFORE sink = in[1 - index]; // any accesses
    MPI_Waitany(2, requests, &index, MPI_STATUS_IGNORE); // any completes
}

static void collective(void) {
    static volatile double part, sum;
    MPI_Request request;
    MPI_Iallreduce((void *)&part, (void *)&sum, 1, MPI_DOUBLE, MPI_SUM, WORLD, &request); // collective starts
    BEFORE part = 0; // collective accesses
    MPI_Wait(&request, MPI_STATUS_IGNORE); // collective completes
    AFTER part = sum;
}

static void freed(void) {
    int *out = calloc(N, sizeof *out), in[N];
    MPI_Request request;
    MPI_Isend(out, N, MPI_INT, other, 0, WORLD, &request); // freed starts
    MPI_Recv(in, N, MPI_INT, other, 0, WORLD, MPI_STATUS_IGNORE);
    MPI_Barrier(WORLD);
    BEFORE free(out); // freed accesses
    MPI_Wait(&request, MPI_STATUS_IGNORE); // freed completes
    AFTER free(out);
}

static void one_sided(void) {
    static volatile int got, given;
    int *shown;
    MPI_Win window;
    MPI_Win_allocate(2 * sizeof *shown, sizeof *shown, MPI_INFO_NULL, WORLD, &shown, &window);
    shown[0] = 0;
    MPI_Win_fence(0, window);
    MPI_Get((void *)&got, 1, MPI_INT, other, 0, 1, MPI_INT, window); // get starts
    BEFORE sink = got; // get accesses
    MPI_Win_fence(MPI_MODE_NOSUCCEED, window); // get completes
    AFTER sink = got;
    MPI_Win_lock_all(0, window);
    MPI_Put((void *)&given, 1, MPI_INT, other, 1, 1, MPI_INT, window); // put starts
    MPI_Win_flush(1 - other, window);
    BEFORE given = 0; // put accesses
    MPI_Win_flush_local(other, window); // put completes
    AFTER given = 0;
    MPI_Win_unlock_all(window);
    MPI_Win_free(&window);
}

int main(int argc, char **argv) {
    int rank;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(WORLD, &rank);
    other = 1 - rank;
    is_wrong = strcmp(argv[1], "wrong") == 0;
    receive();
    send();
    column();
    persistent();
    any();
    collective();
    freed();
    one_sided();
    MPI_Finalize();
}
