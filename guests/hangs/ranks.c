// Jobs of two ranks that hang: `ranks KIND`. Each rank prints a dot before the call in which it does.
#include <mpi.h>
#include <string.h>
#include <unistd.h>

#define WORLD MPI_COMM_WORLD
#define IS(name) !strcmp(kind, name)
// The library does not buffer such a message.
enum { LARGE = 1 << 20 };
static char out[LARGE], in[2][LARGE];

static void dot(void) {
    if (write(1, ".\n", 2) != 2) _exit(1);
}

static void first(const char *kind) {
    MPI_Request requests[2];
    // The wildcard then takes the message of rank 1, and not the one to itself.
    if (IS("sendrecv") || IS("pending")) MPI_Probe(1, 0, WORLD, MPI_STATUS_IGNORE);
    if (IS("pending") || IS("waitall") || IS("polls")) MPI_Irecv(in[0], LARGE, MPI_BYTE, MPI_ANY_SOURCE, 0, WORLD, &requests[0]);
    if (IS("waitall") || IS("polls")) MPI_Irecv(in[1], LARGE, MPI_BYTE, MPI_ANY_SOURCE, 0, WORLD, &requests[1]); // one too many
    dot();
    if (IS("tags")) MPI_Recv(in, 1, MPI_INT, 1, 700, WORLD, MPI_STATUS_IGNORE); // wants
    if (IS("sendrecv")) MPI_Sendrecv(out, LARGE, MPI_BYTE, 0, 0, in, LARGE, MPI_BYTE, MPI_ANY_SOURCE, 0, WORLD, MPI_STATUS_IGNORE);
    if (IS("pending")) MPI_Ssend(out, LARGE, MPI_BYTE, 0, 0, WORLD);
    if (IS("waitall")) MPI_Waitall(2, requests, MPI_STATUSES_IGNORE);
    for (int is_done = 0; IS("polls") && !is_done;) MPI_Testall(2, requests, &is_done, MPI_STATUSES_IGNORE);
}

static void second(const char *kind) {
    if (IS("tags")) MPI_Send(out, 3, MPI_INT, 0, 701, WORLD); // offers
    else if (!(IS("sizes"))) MPI_Send(out, LARGE, MPI_BYTE, 0, 0, WORLD);
    dot();
}

// The second datatype gets the handle of the first, and is first used by the call that hangs.
static void derived(int rank) {
    for (int count = 2; count <= 5; count += 3) {
        MPI_Datatype row;
        MPI_Type_vector(count, 1, 2, MPI_DOUBLE, &row);
        MPI_Type_commit(&row);
        if (count == 5) dot();
        if (rank) MPI_Ssend(out, 1, row, 0, count, WORLD);
        else MPI_Recv(in, 2, row, 1, 2, WORLD, MPI_STATUS_IGNORE);
        MPI_Type_free(&row);
    }
}

int main(int count, char **words) {
    int rank;
    MPI_Init(&count, &words);
    MPI_Comm_rank(WORLD, &rank);
    const char *kind = words[1];
    if (IS("derived")) derived(rank);
    (rank ? second : first)(kind);
    int size = rank ? 1 : 4;
    if (IS("sizes")) MPI_Gather(out, size, MPI_BYTE, in, size, MPI_BYTE, 0, WORLD); // gathers
    MPI_Barrier(WORLD);
    MPI_Finalize();
}
