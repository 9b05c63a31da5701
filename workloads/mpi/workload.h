// What the MPI workloads share. Each prints a checksum on standard output, which
// does not depend on the order of the messages.
#ifndef WORKLOAD_H
#define WORKLOAD_H

#include <inttypes.h>
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

// MPICH defines MPI_STATUSES_IGNORE as address 1, which GCC takes for an empty array.
#if defined(__GNUC__) && !defined(__clang__)
#pragma GCC diagnostic ignored "-Wstringop-overflow"
#endif

#define WORLD MPI_COMM_WORLD

static int rank, size;

static inline void start(int *argc, char ***argv)
{
#ifdef _OPENMP
    int level;
    MPI_Init_thread(argc, argv, MPI_THREAD_FUNNELED, &level);
#else
    MPI_Init(argc, argv);
#endif
    MPI_Comm_rank(WORLD, &rank);
    MPI_Comm_size(WORLD, &size);
}

// The default number of steps, times the scale in the first argument, such as 0.1 or 10.
static inline long scaled(int argc, char **argv, long steps)
{
    return argc > 1 ? (long)(atof(argv[1]) * (double)steps) : steps;
}

// Adds up the checksums of all ranks, prints the results, and finalises MPI.
static inline void finish(uint64_t checksum)
{
    uint64_t total = 0;
    MPI_Reduce(&checksum, &total, 1, MPI_UINT64_T, MPI_SUM, 0, WORLD);
    if (rank == 0)
        printf("checksum %016" PRIx64 "\n", total);
    MPI_Finalize();
}

// One step of the SplitMix64 generator.
static inline uint64_t mix(uint64_t x)
{
    x += 0x9e3779b97f4a7c15;
    x = (x ^ x >> 30) * 0xbf58476d1ce4e5b9;
    x = (x ^ x >> 27) * 0x94d049bb133111eb;
    return x ^ x >> 31;
}

static inline uint64_t bits_of(double value)
{
    uint64_t bits;
    memcpy(&bits, &value, sizeof bits);
    return bits;
}

#endif
