// Each rank asks hwloc about the machine, as the MPI library has done, and counts the cycles that this takes.
#include <hwloc.h>
#include <mpi.h>
#include <stdio.h>
#include <x86intrin.h>

int main(int argc, char **argv) {
    int rank;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    unsigned long long start = __rdtsc();
    hwloc_topology_t machine;
    hwloc_topology_init(&machine);
    hwloc_topology_load(machine);
    hwloc_bitmap_t allowed = hwloc_bitmap_alloc();
    hwloc_get_cpubind(machine, allowed, 0);
    hwloc_topology_destroy(machine);
    printf("rank %d: %d processors, %llu cycles\n", rank, hwloc_bitmap_weight(allowed), __rdtsc() - start);
    return MPI_Finalize();
}
