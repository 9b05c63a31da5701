// Particles walk at random on a ring of ranks. In each step, a rank moves its
// particles and sends those that leave to its two neighbours. It receives theirs
// with wildcard receives, which it polls with MPI_Testany, and polls its sends
// with MPI_Test. Usage: particles [SCALE]
#include "workload.h"

enum { PER_RANK = 256, MOVES = 56 };

// A particle is the state of its random generator.
typedef uint64_t particle;

struct batch {
    int count;
    particle *particles;
};

static int capacity;

static struct batch new_batch(void)
{
    return (struct batch){0, malloc(capacity * sizeof(particle))};
}

// Moves every particle. One in eight leaves, to the left or the right.
static void move(struct batch *own, struct batch leaving[2])
{
    int kept = 0;
    leaving[0].count = leaving[1].count = 0;
    for (int i = 0; i < own->count; i++) {
        particle moved = own->particles[i];
        for (int k = 0; k < MOVES; k++)
            moved = mix(moved);
        unsigned side = moved % 16;
        if (side < 2)
            leaving[side].particles[leaving[side].count++] = moved;
        else
            own->particles[kept++] = moved;
    }
    own->count = kept;
}

int main(int argc, char **argv)
{
    start(&argc, &argv);
    long steps = scaled(argc, argv, 28000);
    int neighbours[2] = {(rank + size - 1) % size, (rank + 1) % size};
    capacity = PER_RANK * size;
    struct batch own = new_batch(), leaving[2] = {new_batch(), new_batch()};
    particle *arriving[2] = {new_batch().particles, new_batch().particles};
    for (; own.count < PER_RANK; own.count++)
        own.particles[own.count] = mix((uint64_t)(rank * PER_RANK + own.count));

    for (long step = 0; step < steps; step++) {
        // A neighbour is at most one step ahead, so two tags keep the steps apart.
        int tag = (int)(step % 2);
        MPI_Request receives[2], sends[2];
        for (int side = 0; side < 2; side++)
            MPI_Irecv(arriving[side], capacity, MPI_UINT64_T, MPI_ANY_SOURCE, tag, WORLD, &receives[side]);
        move(&own, leaving);
        for (int side = 0; side < 2; side++)
            MPI_Isend(leaving[side].particles, leaving[side].count, MPI_UINT64_T, neighbours[side], tag, WORLD,
                      &sends[side]);
        for (int arrived = 0; arrived < 2;) {
            int which, done, count;
            MPI_Status status;
            MPI_Testany(2, receives, &which, &done, &status);
            if (!done)
                continue;
            MPI_Get_count(&status, MPI_UINT64_T, &count);
            memcpy(own.particles + own.count, arriving[which], count * sizeof(particle));
            own.count += count;
            arrived++;
        }
        for (int side = 0; side < 2; side++)
            for (int done = 0; !done;)
                MPI_Test(&sends[side], &done, MPI_STATUS_IGNORE);
    }

    uint64_t checksum = 0;
    for (int i = 0; i < own.count; i++)
        checksum += mix(own.particles[i] + (uint64_t)rank);
    finish(checksum);
    return 0;
}
