// Uses a function-local static twice between MPI_Init and its first thread, and then in two threads that are preempted.
#define MPICH_SKIP_MPICXX
#include <cstdio>
#include <mpi.h>
#include <thread>

static long ranks() {
    static int size = [] {
        int found;
        MPI_Comm_size(MPI_COMM_WORLD, &found);
        return found;
    }();
    return size;
}

static void add_up(long *sum) {
    for (int round = 0; round < 100000; round++) *sum += ranks();
}

int main(int argc, char **argv) {
    MPI_Init(&argc, &argv);
    long own = ranks(), other = ranks();
    std::thread helper(add_up, &other);
    add_up(&own);
    helper.join();
    printf("%ld %ld\n", own, other);
    MPI_Finalize();
}
