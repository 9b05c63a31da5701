/* A job whose messages follow from the seed in argv[1]; with argv[2], two threads of each rank make one each.
 * The counters let a debugger check a state: `begun` grows before a rank sends, and `ended` after it has received. */
#include <mpi.h>
#include <pthread.h>
#include <stdlib.h>

enum { RANKS = 3, OPERATIONS = 30 };
static _Atomic int begun[RANKS], ended[RANKS];
static int rank, seed;
static MPI_Comm communicators[2];

static void operate(int kind, int from, int to, MPI_Comm on) {
    int out = 0, in = 0, done = 0, peer = rank == from ? to : from;
    MPI_Request request;
    if (kind == 0 || kind == 1) {
        for (int other = 0; other < RANKS; other++) begun[other] += kind == 0 || rank == from;
        if (kind == 0) MPI_Allreduce(&out, &in, 1, MPI_INT, MPI_SUM, on);
        else MPI_Bcast(&out, 1, MPI_INT, from, on);
        for (int other = 0; other < RANKS; other++) ended[other] += kind == 0 || other == from;
    } else if (kind == 2 && (rank == from || rank == to)) {
        begun[peer]++;
        MPI_Sendrecv(&out, 1, MPI_INT, peer, RANKS, &in, 1, MPI_INT, peer, RANKS, on, MPI_STATUS_IGNORE);
        ended[peer]++;
    } else if (rank == from) {
        begun[to]++;
        (kind == 3 ? MPI_Ssend : MPI_Send)(&out, 1, MPI_INT, to, from, on);
    } else if (rank == to) {
        MPI_Irecv(&in, 1, MPI_INT, MPI_ANY_SOURCE, from, on, &request);
        for (int tries = 0; kind == 4 && tries < 3 && !done; tries++) MPI_Test(&request, &done, MPI_STATUS_IGNORE);
        MPI_Wait(&request, MPI_STATUS_IGNORE);
        ended[from]++; /* after a wait */
    }
}

static void *work(void *number) {
    unsigned state = 2 * seed + (long)number;
    for (int i = 0; i < OPERATIONS; i++) {
        int kind = rand_r(&state) % 7, from = rand_r(&state) % RANKS;
        operate(kind, from, (from + 1 + rand_r(&state) % (RANKS - 1)) % RANKS, communicators[(long)number]);
    }
    return NULL;
}

int main(int argc, char **argv) {
    int level;
    pthread_t second;
    MPI_Init_thread(&argc, &argv, MPI_THREAD_MULTIPLE, &level);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    seed = atoi(argv[1]);
    MPI_Comm_dup(MPI_COMM_WORLD, &communicators[0]);
    MPI_Comm_split(MPI_COMM_WORLD, 0, rank, &communicators[1]);
    if (argc > 2) pthread_create(&second, NULL, work, (void *)1);
    work(0);
    if (argc > 2) pthread_join(second, NULL);
    return MPI_Finalize();
}
