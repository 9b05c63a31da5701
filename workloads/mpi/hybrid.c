// MPI with two OpenMP threads in each rank. A dynamic loop hands out cells of
// about 5 microseconds. Each cell makes an atomic update, one in 16 enters a
// critical section, and each step ends with a reduction and an MPI_Allreduce.
// Usage: hybrid [SCALE]
#include "workload.h"

enum { CELLS = 4000, BINS = 256 };

int main(int argc, char **argv)
{
    static uint64_t bins[BINS];
    start(&argc, &argv);
    long steps = scaled(argc, argv, 100);
    uint64_t seed = 1, rare = 0;
    for (long step = 0; step < steps; step++) {
        uint64_t sum = 0;
#pragma omp parallel for schedule(dynamic, 4) reduction(+ : sum) num_threads(2)
        for (int cell = 0; cell < CELLS; cell++) {
            uint64_t value = mix(seed + (uint64_t)(rank * CELLS + cell));
            for (uint64_t left = 500 + value % 2000; left > 0; left--)
                value = mix(value);
            sum += value;
#pragma omp atomic
            bins[value % BINS]++;
            if (value >> 60 == 0) {
#pragma omp critical
                rare ^= value;
            }
        }
        MPI_Allreduce(&sum, &seed, 1, MPI_UINT64_T, MPI_SUM, WORLD);
    }
    for (int bin = 0; bin < BINS; bin++)
        seed = mix(seed + bins[bin]);
    finish(seed + rare);
    return 0;
}
