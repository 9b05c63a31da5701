// Prints the addresses of blocks that are allocated between MPI calls, in two threads.
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <mpi.h>
#include <thread>
#include <vector>

int main(int argc, char **argv) {
    int rank, level;
    MPI_Init_thread(&argc, &argv, MPI_THREAD_FUNNELED, &level);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    for (size_t count = 1; count < 1 << 20; count *= 8) {
        MPI_Comm copy;
        MPI_Comm_dup(MPI_COMM_WORLD, &copy);
        std::vector<int> sum(count, rank);
        MPI_Allreduce(MPI_IN_PLACE, sum.data(), count, MPI_INT, MPI_SUM, copy);
        char *text = nullptr;
        std::thread([&] { text = strdup("text"); }).join();
        if (rank == 0) printf("%p %p %d\n", (void *)sum.data(), text, sum[0]);
        free(text);
        MPI_Comm_free(&copy);
    }
    MPI_Finalize();
}
