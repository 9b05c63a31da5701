// One-sided communication with each kind of window and of synchronisation. Each rank prints what it has seen.
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static int rank, size, left, right;
static unsigned long seen;

static void see(long value) { seen = seen * 31 + value; }

static void fences(void) {
    long cells[4] = {0}, own = getpid(), fetched = 0;
    MPI_Win window;
    MPI_Win_create(cells, sizeof cells, sizeof(long), MPI_INFO_NULL, MPI_COMM_WORLD, &window);
    for (int step = 0; step < 5; step++) {
        // The neighbour puts the same value back each time.
        cells[0] = 0;
        cells[2] = own + step;
        MPI_Win_fence(0, window);
        MPI_Put(&own, 1, MPI_LONG, right, 0, 1, MPI_LONG, window);
        MPI_Accumulate(&own, 1, MPI_LONG, left, 1, 1, MPI_LONG, MPI_SUM, window);
        MPI_Get(&fetched, 1, MPI_LONG, left, 2, 1, MPI_LONG, window);
        MPI_Win_fence(0, window);
        see(cells[0]), see(cells[1]), see(fetched);
    }
    MPI_Group all, from, to;
    MPI_Win_get_group(window, &all);
    MPI_Group_incl(all, 1, &left, &from);
    MPI_Group_incl(all, 1, &right, &to);
    MPI_Win_post(from, 0, window);
    MPI_Win_start(to, 0, window);
    MPI_Put(&own, 1, MPI_LONG, right, 3, 1, MPI_LONG, window);
    MPI_Win_complete(window);
    for (int is_done = 0; !is_done; see(1)) MPI_Win_test(window, &is_done);
    see(cells[3]);
    MPI_Win_free(&window);
}

static void counter(void) {
    long *shared, one = 1, zero = 0, own = getpid(), ticket = 0, winner;
    MPI_Win window;
    MPI_Win_allocate(1 << 16, sizeof(long), MPI_INFO_NULL, MPI_COMM_WORLD, &shared, &window);
    MPI_Aint *bytes;
    int is_set;
    MPI_Win_get_attr(window, MPI_WIN_SIZE, &bytes, &is_set);
    see(*bytes);
    MPI_Win_lock_all(0, window);
    shared[0] = shared[1] = 0;
    MPI_Win_sync(window);
    MPI_Barrier(MPI_COMM_WORLD);
    while (ticket < 30) {
        MPI_Fetch_and_op(&one, &ticket, MPI_LONG, 0, 0, MPI_SUM, window);
        MPI_Win_flush(0, window);
        see(ticket);
    }
    MPI_Compare_and_swap(&own, &zero, &winner, MPI_INT, right, 1, window);
    MPI_Win_flush_all(window);
    see((int)winner);
    long *large = malloc(1 << 20);
    MPI_Request request;
    MPI_Rget(large, 1, MPI_LONG, right, 1, 1, MPI_LONG, window, &request);
    MPI_Wait(&request, MPI_STATUS_IGNORE);
    see(*large);
    free(large);
    MPI_Win_unlock_all(window);
    MPI_Barrier(MPI_COMM_WORLD);
    see(shared[0]), see(shared[1]);
    MPI_Win_free(&window);
}

static void attached(void) {
    long cell = 0, own = getpid();
    MPI_Aint address;
    MPI_Win window;
    MPI_Win_create_dynamic(MPI_INFO_NULL, MPI_COMM_WORLD, &window);
    MPI_Win_attach(window, &cell, sizeof cell);
    MPI_Get_address(&cell, &address);
    MPI_Sendrecv_replace(&address, 1, MPI_AINT, left, 0, right, 0, MPI_COMM_WORLD, MPI_STATUS_IGNORE);
    MPI_Win_lock(MPI_LOCK_EXCLUSIVE, right, 0, window);
    MPI_Put(&own, 1, MPI_LONG, right, address, 1, MPI_LONG, window);
    MPI_Win_unlock(right, window);
    MPI_Barrier(MPI_COMM_WORLD);
    MPI_Win_detach(window, &cell);
    see(cell);
    MPI_Win_free(&window);
}

int main(int argc, char **argv) {
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    left = (rank + size - 1) % size;
    right = (rank + 1) % size;
    fences();
    counter();
    counter();
    attached();
    printf("rank %d has seen %lx\n", rank, seen);
    return MPI_Finalize();
}
