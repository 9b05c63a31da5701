/* Passes random data through each kind of operation that only copies. Rank 0 prints what all ranks have received. */
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>

enum { RANKS = 3, COUNT = 24000 };
static unsigned out[RANKS * COUNT], in[RANKS * COUNT], digest, seed;

static void fill(unsigned *words) {
    for (int i = 0; i < RANKS * COUNT; i++) words[i] = seed = seed * 1664525 + 1013904223;
}

/* Adds the receive buffer to the digest, and prepares the next operation. */
static void next(void) {
    for (int i = 0; i < RANKS * COUNT; i++) digest = digest * 31 + in[i];
    fill(out);
    fill(in);
}

static MPI_Datatype committed(MPI_Datatype type) {
    MPI_Type_commit(&type);
    return type;
}

static void messages(MPI_Comm comm, int rank) {
    int right = (rank + 1) % RANKS, left = (rank + RANKS - 1) % RANKS;
    MPI_Request requests[2];
    MPI_Datatype column, swapped, cyclic;
    MPI_Type_vector(COUNT / 3, 3, 7, MPI_UNSIGNED, &column);
    MPI_Type_indexed(2, (int[]){COUNT / 2, COUNT / 2}, (int[]){COUNT / 2, 0}, MPI_UNSIGNED, &swapped);
    MPI_Type_create_darray(2, 1, 1, (int[]){200}, (int[]){MPI_DISTRIBUTE_CYCLIC}, (int[]){1}, (int[]){2}, MPI_ORDER_C,
                           MPI_UNSIGNED, &cyclic);
    MPI_Datatype types[] = {committed(column), committed(swapped), committed(cyclic)};
    for (int i = 0; i < 3; i++) {
        int count = i == 2 ? 100 : COUNT;
        MPI_Sendrecv(out, 1, types[i], right, 0, in, COUNT, MPI_UNSIGNED, MPI_ANY_SOURCE, 0, comm, MPI_STATUS_IGNORE);
        next();
        MPI_Sendrecv(out, count - 1, MPI_UNSIGNED, right, 1, in, 1, types[i], left, 1, comm, MPI_STATUS_IGNORE);
        next();
    }
    MPI_Sendrecv_replace(in, COUNT, MPI_UNSIGNED, right, 2, left, 2, comm, MPI_STATUS_IGNORE);
    next();
    MPI_Sendrecv(out, COUNT, MPI_UNSIGNED, rank, 3, in, COUNT, MPI_UNSIGNED, rank, 3, comm, MPI_STATUS_IGNORE);
    next();
    MPI_Send_init(out, 1, column, right, 4, comm, &requests[0]);
    MPI_Recv_init(in, 1, swapped, left, 4, comm, &requests[1]);
    for (int i = 0; i < 2; i++) {
        MPI_Startall(2, requests);
        MPI_Waitall(2, requests, MPI_STATUSES_IGNORE);
        next();
    }
    MPI_Request_free(&requests[0]);
    MPI_Request_free(&requests[1]);
    /* These two arrive in the other order. */
    MPI_Message message;
    MPI_Isend(out, COUNT, MPI_UNSIGNED, right, 5, comm, &requests[0]);
    MPI_Isend(out + COUNT, COUNT, MPI_UNSIGNED, right, 6, comm, &requests[1]);
    MPI_Mprobe(left, 6, comm, &message, MPI_STATUS_IGNORE);
    MPI_Mrecv(in, COUNT, MPI_UNSIGNED, &message, MPI_STATUS_IGNORE);
    MPI_Recv(in + COUNT, COUNT, MPI_UNSIGNED, left, 5, comm, MPI_STATUS_IGNORE);
    MPI_Waitall(2, requests, MPI_STATUSES_IGNORE);
    next();
}

static void collectives(MPI_Comm comm, int rank, int in_place) {
    const MPI_Datatype T = MPI_UNSIGNED;
    int counts[] = {COUNT, 0, COUNT / 2}, offsets[] = {COUNT, 0, 2 * COUNT}, all[] = {COUNT, COUNT, COUNT};
    int bytes[] = {4 * COUNT, 0, 8 * COUNT}, is_root = rank == 2;
    void *from = in_place ? MPI_IN_PLACE : out;
    MPI_Request request;
    MPI_Bcast(in, COUNT, T, 2, comm), next();
    MPI_Gather(is_root ? from : out, COUNT, T, in, COUNT, T, 2, comm), next();
    MPI_Gatherv(is_root ? from : out, counts[rank], T, in, counts, offsets, T, 2, comm), next();
    MPI_Scatter(out, COUNT, T, is_root && in_place ? MPI_IN_PLACE : in, COUNT, T, 2, comm), next();
    MPI_Scatterv(out, counts, offsets, T, is_root && in_place ? MPI_IN_PLACE : in, counts[rank], T, 2, comm), next();
    MPI_Allgather(from, COUNT, T, in, COUNT, T, comm), next();
    MPI_Allgatherv(from, counts[rank], T, in, counts, offsets, T, comm), next();
    MPI_Alltoall(from, COUNT, T, in, COUNT, T, comm), next();
    MPI_Alltoallv(from, all, offsets, T, in, all, offsets, T, comm), next();
    MPI_Alltoallw(out, all, bytes, (MPI_Datatype[]){T, T, T}, in, all, bytes, (MPI_Datatype[]){T, T, T}, comm), next();
    MPI_Iallgather(from, COUNT, T, in, COUNT, T, comm, &request);
    MPI_Wait(&request, MPI_STATUS_IGNORE), next();
}

int main(void) {
    int rank, reversed_rank;
    unsigned digests[RANKS];
    MPI_Comm reversed;
    MPI_Init(0, 0);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    if (getrandom(&seed, sizeof seed, 0) < 0) abort();
    next();
    MPI_Comm_split(MPI_COMM_WORLD, 0, -rank, &reversed);
    MPI_Comm_rank(reversed, &reversed_rank);
    messages(reversed, reversed_rank);
    collectives(reversed, reversed_rank, 0);
    MPI_Comm_free(&reversed);
    /* This communicator may get the same handle. */
    MPI_Comm_dup(MPI_COMM_WORLD, &reversed);
    collectives(reversed, rank, 1);
    MPI_Gather(&digest, 1, MPI_UNSIGNED, digests, 1, MPI_UNSIGNED, 0, MPI_COMM_WORLD);
    if (rank == 0) printf("%x %x %x\n", digests[0], digests[1], digests[2]);
    MPI_Finalize();
}
