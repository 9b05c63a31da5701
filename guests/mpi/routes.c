/* Passes one bad value through the operations that the arguments name, from rank to rank, and aborts with it.
 * All other elements have the same value where that is possible, so only the right position leads to its line. */
#include <mpi.h>
#include <string.h>

enum { RANKS = 3, BAD = 4242, LARGE = 40000 };
#define WORLD MPI_COMM_WORLD
static int rank, from, to, value, in[LARGE], out[LARGE];

/* The value goes from out[source] of rank `from` to in[result] of rank `to`. */
static int fill(int source, int result, int others) {
    for (int i = 0; i < 64; i++) in[i] = out[i] = others;
    if (rank == from) out[source] = value;
    return result;
}

static int typed(void) {
    MPI_Datatype column, reversed;
    MPI_Type_vector(3, 1, 4, MPI_INT, &column);
    MPI_Type_create_indexed_block(3, 1, (int[]){2, 1, 0}, MPI_INT, &reversed);
    MPI_Type_commit(&column);
    MPI_Type_commit(&reversed);
    int result = fill(17, 3, BAD);
    if (rank == from) MPI_Send(out, 2, column, to, 0, WORLD);
    if (rank == to) MPI_Recv(in, 2, reversed, MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, MPI_STATUS_IGNORE);
    MPI_Type_free(&column);
    MPI_Type_free(&reversed);
    return result;
}

static int persistent(void) {
    MPI_Request requests[2];
    for (int tag = 0; tag < 2; tag++)
        if (rank == from) MPI_Send_init(out + 4 * tag, 4, MPI_INT, to, tag, WORLD, &requests[tag]);
        else MPI_Recv_init(in + 8 * tag, 4, MPI_INT, rank == to ? from : MPI_PROC_NULL, tag, WORLD, &requests[tag]);
    for (int round = 0; round < 2; round++) {
        fill(5 * round, 0, BAD);
        MPI_Startall(2, requests);
        MPI_Waitall(2, requests, (MPI_Status[2]){0});
    }
    return 9;
}

static int packed(void) {
    char bytes[256];
    int position = 0, result = fill(11, 4, BAD);
    MPI_Message message;
    if (rank == from) {
        MPI_Pack(out, 3, MPI_INT, bytes, sizeof bytes, &position, WORLD);
        MPI_Pack(out + 10, 3, MPI_INT, bytes, sizeof bytes, &position, WORLD);
        MPI_Send(bytes, position, MPI_PACKED, to, 0, WORLD);
    } else if (rank == to) {
        MPI_Mprobe(from, 0, WORLD, &message, MPI_STATUS_IGNORE);
        MPI_Mrecv(bytes, sizeof bytes, MPI_PACKED, &message, MPI_STATUS_IGNORE);
        MPI_Unpack(bytes, sizeof bytes, &position, in, 6, MPI_INT, WORLD);
    }
    return result;
}

static int pass(const char *how) {
    int result = 0;
    if (!strcmp(how, "typed")) return typed();
    if (!strcmp(how, "persistent")) return persistent();
    if (!strcmp(how, "packed")) return packed();
    if (!strcmp(how, "large")) {
        result = fill(5, 5, BAD);
        MPI_Sendrecv(out, LARGE, MPI_INT, (rank + 1) % RANKS, 0, in, LARGE, MPI_INT, (rank + 2) % RANKS, 0, WORLD, MPI_STATUS_IGNORE);
    } else if (!strcmp(how, "bcast")) {
        MPI_Comm backwards;
        MPI_Comm_split(WORLD, 0, -rank, &backwards);
        result = fill(2, 2, BAD);
        MPI_Bcast(rank == from ? out : in, 4, MPI_INT, RANKS - 1 - from, backwards);
    } else if (!strcmp(how, "scatter")) {
        result = fill(10 * to + 1, 1, BAD);
        MPI_Scatterv(out, (int[]){2, 3, 4}, (int[]){0, 10, 20}, MPI_INT, in, 2 + rank, MPI_INT, from, WORLD);
    } else if (!strcmp(how, "alltoall")) {
        MPI_Request request;
        result = fill(2 * to + 1, 2 * from + 1, BAD);
        MPI_Ialltoall(out, 2, MPI_INT, in, 2, MPI_INT, WORLD, &request);
        for (int done = 0; !done;) MPI_Test(&request, &done, MPI_STATUS_IGNORE);
    } else if (!strcmp(how, "inplace")) {
        result = fill(2 * from + 1, 2 * from + 1, BAD);
        MPI_Allgather(MPI_IN_PLACE, 0, MPI_DATATYPE_NULL, rank == from ? out : in, 2, MPI_INT, WORLD);
    } else if (!strcmp(how, "max")) {
        result = fill(2 * to + 1, 1, rank + 1);
        MPI_Reduce_scatter_block(out, in, 2, MPI_INT, MPI_MAX, WORLD);
    } else {
        result = fill(1, 1, 3000 + rank);
        MPI_Allreduce(out, in, 2, MPI_INT, MPI_SUM, WORLD);
    }
    return result;
}

int main(int argc, char **argv) {
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(WORLD, &rank);
    value = BAD; /* the origin */
    for (int i = 1; i < argc; i++) {
        from = to;
        to = (from + 1) % RANKS;
        value = in[pass(argv[i])];
        MPI_Barrier(WORLD);
    }
    if (rank == to && value > 100) MPI_Abort(WORLD, 3);
    MPI_Barrier(WORLD);
    return MPI_Finalize();
}
