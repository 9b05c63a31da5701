/* The size of its team comes from the processors that the rank may use. */
#include <mpi.h>
#include <stdio.h>

int main(int argc, char **argv) {
    int level;
    long sum = 0;
    MPI_Init_thread(&argc, &argv, MPI_THREAD_FUNNELED, &level);
#pragma omp parallel for reduction(+ : sum)
    for (int i = 0; i < 1000; i++) sum += i;
    printf("%ld\n", sum);
    return MPI_Finalize();
}
