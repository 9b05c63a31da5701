// Ranks that wait for each other as their arguments say; crates/cli/tests/cli/timeline/random.rs describes those. The style
// chooses the call with which a rank waits.
#include <mpi.h>
#include <unistd.h>

enum { STYLE, RELEASER, ACTION, TARGET };
enum { LATE = 99 };
#define WORLD MPI_COMM_WORLD

static char **plan;
static int own, count, in, out;

static void dot(void) {
    if (write(1, ".\n", 2) != 2) _exit(1);
}

// The rank that `rank` waits for, or -1.
static int awaited(int rank) {
    int target = plan[rank][TARGET] - '0';
    if (plan[rank][ACTION] == 'n' || plan[rank][ACTION] == 's') return -1;
    return plan[rank][ACTION] == 'l' ? plan[target][RELEASER] - '0' : target;
}

static int waits_by_sending(int rank) { return plan[rank][STYLE] == 'p' && awaited(rank) != rank; }

int main(int words, char **arguments) {
    MPI_Request requests[2] = {MPI_REQUEST_NULL, MPI_REQUEST_NULL};
    MPI_Init(&words, &arguments);
    MPI_Comm_rank(WORLD, &own);
    count = words - 1;
    plan = arguments + 1;
    int other = awaited(own);
    int source = plan[own][ACTION] == 'b' ? MPI_ANY_SOURCE : other;
    // The library buffers this message, which is received only at the end.
    MPI_Isend(&out, 1, MPI_INT, (own + 1) % count, LATE, WORLD, &requests[0]);
    MPI_Barrier(WORLD);
    dot();
    if (other < 0) {
        if (plan[own][ACTION] == 's') sleep(3600);
    } else if (waits_by_sending(own)) {
        MPI_Ssend(&out, 1, MPI_INT, other, 1, WORLD);
    } else if (plan[own][STYLE] == 'd') {
        MPI_Irecv(&in, 1, MPI_INT, source, 0, WORLD, &requests[1]);
        MPI_Waitall(2, requests, MPI_STATUSES_IGNORE);
    } else {
        if (plan[own][STYLE] == 'r') MPI_Probe(source, 0, WORLD, MPI_STATUS_IGNORE);
        MPI_Recv(&in, 1, MPI_INT, source, 0, WORLD, MPI_STATUS_IGNORE);
    }
    for (int rank = 0; rank < count; rank++) {
        if (awaited(rank) != own) continue;
        if (waits_by_sending(rank)) MPI_Recv(&in, 1, MPI_INT, rank, 1, WORLD, MPI_STATUS_IGNORE);
        else MPI_Send(&out, 1, MPI_INT, rank, 0, WORLD);
    }
    dot();
    MPI_Barrier(WORLD);
    MPI_Recv(&in, 1, MPI_INT, MPI_ANY_SOURCE, LATE, WORLD, MPI_STATUS_IGNORE);
    MPI_Wait(&requests[0], MPI_STATUS_IGNORE);
    MPI_Finalize();
}
