/* Rank 2 chooses a slot in each round, rank 1 passes it on, and rank 0 uses it. Needs three ranks. */
#include <mpi.h>
#include <stdio.h>

enum { ROUNDS = 20, SLOTS = 8 };
static long table[SLOTS];

static void choose(int round) {
    int slot = round % SLOTS;
    if (round == 13)
        slot = 1 << 28;
    MPI_Send(&slot, 1, MPI_INT, 1, 0, MPI_COMM_WORLD);
}

static void pass_on(int round) {
    int wanted, order[2];
    MPI_Recv(&wanted, 1, MPI_INT, 2, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
    order[0] = round;
    order[1] = wanted;
    MPI_Send(order, 2, MPI_INT, 0, 0, MPI_COMM_WORLD);
}

static void use(void) {
    int job[2];
    MPI_Recv(job, 2, MPI_INT, MPI_ANY_SOURCE, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
    table[job[1]] += job[0];
}

int main(int argc, char **argv) {
    int rank;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    for (int round = 0; round < ROUNDS; round++) {
        if (rank == 0) use();
        if (rank == 1) pass_on(round);
        if (rank == 2) choose(round);
    }
    MPI_Barrier(MPI_COMM_WORLD);
    if (rank == 0) printf("%ld\n", table[0]);
    return MPI_Finalize();
}
