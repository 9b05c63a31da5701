// Jobs of three ranks that rely on what MPI libraries usually do, but need not: `assumes KIND`. A second argument asks
// for the correct twin.
#include <mpi.h>
#include <string.h>
#include <unistd.h>

static int rank, is_correct;

static void require(int holds) {
    if (!holds) MPI_Abort(MPI_COMM_WORLD, 3);
}

static void send_to(int peer) {
    MPI_Send(&rank, 1, MPI_INT, peer, 0, MPI_COMM_WORLD);
}

static int receive_from(int peer) {
    int sender;
    MPI_Recv(&sender, 1, MPI_INT, peer, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
    return sender;
}

// Ranks 1 and 2 send to rank 0, one after the other. Then rank 0 runs `collect`.
static void in_turn(int messages, void (*collect)(void)) {
    MPI_Request requests[2] = {MPI_REQUEST_NULL, MPI_REQUEST_NULL};
    MPI_Barrier(MPI_COMM_WORLD);
    for (int sender = 1; sender <= 2; sender++) {
        for (int at = 0; rank == sender && at < messages; at++)
            MPI_Isend(&rank, 1, MPI_INT, 0, 0, MPI_COMM_WORLD, &requests[at]);
        if (rank == 0) MPI_Probe(sender, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
        MPI_Barrier(MPI_COMM_WORLD);
    }
    if (rank == 0) collect();
    for (int at = 0; at < messages; at++) MPI_Wait(&requests[at], MPI_STATUS_IGNORE);
}

// Takes a head and a body, and assumes that one rank has sent both.
static void pairs(void) {
    for (int pair = 0; pair < 2; pair++) {
        int head = receive_from(MPI_ANY_SOURCE);
        require(receive_from(is_correct ? head : MPI_ANY_SOURCE) == head);
    }
}

// Assumes that a wildcard finds the oldest message.
static void probe(void) {
    for (int sender = 1; sender <= 2; sender++) {
        MPI_Status status;
        MPI_Probe(MPI_ANY_SOURCE, 0, MPI_COMM_WORLD, &status);
        require(receive_from(status.MPI_SOURCE) == (is_correct ? status.MPI_SOURCE : sender));
    }
}

// Assumes that requests complete in the order of their array.
static void waitany(void) {
    MPI_Request requests[2];
    int senders[2], index;
    for (int at = 0; at < 2; at++) MPI_Irecv(&senders[at], 1, MPI_INT, at + 1, 0, MPI_COMM_WORLD, &requests[at]);
    for (int at = 0; at < 2; at++) {
        MPI_Waitany(2, requests, &index, MPI_STATUS_IGNORE);
        require(senders[index] == (is_correct ? index : at) + 1);
    }
}

// Assumes that the rank with less work answers first.
static void faster(void) {
    MPI_Barrier(MPI_COMM_WORLD);
    if (rank == 2) usleep(30000);
    if (rank > 0) send_to(0);
    for (int sender = 1; rank == 0 && sender <= 2; sender++)
        require(receive_from(is_correct ? sender : MPI_ANY_SOURCE) == sender);
}

// Assumes that a small message is buffered.
static void ring(void) {
    int receives_first = is_correct && rank == 0;
    if (receives_first) receive_from(2);
    send_to((rank + 1) % 3);
    if (!receives_first) receive_from((rank + 2) % 3);
}

// Assumes that the root of a broadcast does not wait for the others.
static void broadcast(void) {
    int value = 0;
    if (rank == 0 && is_correct) send_to(1);
    if (rank == 1) receive_from(0);
    MPI_Bcast(&value, 1, MPI_INT, 0, MPI_COMM_WORLD);
    if (rank == 0 && !is_correct) send_to(1);
}

int main(int count, char **arguments) {
    MPI_Init(&count, &arguments);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    const char *kind = arguments[1];
    is_correct = count > 2;
    int runs_all = !strcmp(kind, "all");
    if (runs_all || !strcmp(kind, "pairs")) in_turn(2, pairs);
    if (runs_all || !strcmp(kind, "probe")) in_turn(1, probe);
    if (runs_all || !strcmp(kind, "waitany")) in_turn(1, waitany);
    if (runs_all || !strcmp(kind, "faster")) faster();
    if (runs_all || !strcmp(kind, "ring")) ring();
    if (runs_all || !strcmp(kind, "broadcast")) broadcast();
    MPI_Finalize();
    return 0;
}
