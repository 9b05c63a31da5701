// No race, although libomp recycles the blocks of omp_calloc.
#include <omp.h>

int main(void) {
#pragma omp parallel num_threads(2)
#pragma omp single
    for (int round = 0; round < 20; round++) {
#pragma omp task
        {
            int *own = omp_calloc(4, sizeof *own, omp_default_mem_alloc);
            *own = round;
            omp_free(own, omp_default_mem_alloc);
        }
    }
}
