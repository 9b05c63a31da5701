// A master hands out jobs of some 10 to 50 microseconds, and collects each result
// with a wildcard receive. Usage: master_worker [SCALE]
#include "workload.h"

enum { JOB = 1, STOP, RESULT };

static uint64_t compute(long job)
{
    uint64_t state = mix((uint64_t)job);
    for (uint64_t steps = 2500 + state % 10000; steps > 0; steps--)
        state = mix(state);
    return state;
}

static void hand_out(int worker, long *next, long jobs)
{
    MPI_Send(next, 1, MPI_LONG, worker, *next < jobs ? JOB : STOP, WORLD);
    ++*next;
}

static uint64_t master(long jobs)
{
    uint64_t checksum = 0;
    long next = 0;
    for (int worker = 1; worker < size; worker++)
        hand_out(worker, &next, jobs);
    for (long done = 0; done < jobs; done++) {
        uint64_t result;
        MPI_Status status;
        if (size == 1) {
            result = compute(done);
        } else {
            MPI_Recv(&result, 1, MPI_UINT64_T, MPI_ANY_SOURCE, RESULT, WORLD, &status);
            hand_out(status.MPI_SOURCE, &next, jobs);
        }
        checksum += result;
    }
    return checksum;
}

static void worker(void)
{
    for (;;) {
        long job;
        MPI_Status status;
        MPI_Recv(&job, 1, MPI_LONG, 0, MPI_ANY_TAG, WORLD, &status);
        if (status.MPI_TAG == STOP)
            return;
        uint64_t result = compute(job);
        MPI_Send(&result, 1, MPI_UINT64_T, 0, RESULT, WORLD);
    }
}

int main(int argc, char **argv)
{
    uint64_t checksum = 0;
    start(&argc, &argv);
    if (rank == 0)
        checksum = master(scaled(argc, argv, 50000));
    else
        worker();
    finish(checksum);
    return 0;
}
