/* The threads enter a critical section only in a replay from the inputs, as they might after a data race. To make that
 * certain, they test a word of Open MPI that only the real MPI_Init sets. */
#include <mpi.h>
#include <stdio.h>

static int entries;

int main(void) {
    MPI_Init(0, 0);
#pragma omp parallel num_threads(2)
    if (*(void **)MPI_COMM_WORLD == NULL) {
#pragma omp critical
        entries++;
    }
    printf("%d entries\n", entries);
    MPI_Finalize();
}
