/* A master hands out jobs and keeps a running total of their results. It has a
 * bug: it assumes that results come back in the order in which the jobs went
 * out. They usually do. Run it on 3 ranks. */
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

enum { JOBS = 6, STOP = JOBS }; /* A message's tag is the number of its job. */

struct result {
    int value, total;
};

static struct result *results[JOBS];

static void store(int job, int value)
{
    struct result *result = malloc(sizeof *result);
    result->value = result->total = value;
    if (job > 0)
        result->total += results[job - 1]->total;
    results[job] = result;
}

static void master(int ranks)
{
    int next = 0;
    for (int worker = 1; worker < ranks; worker++)
        MPI_Send(NULL, 0, MPI_INT, worker, next < JOBS ? next++ : STOP, MPI_COMM_WORLD);
    for (int done = 0; done < JOBS; done++) {
        int value;
        MPI_Status status;
        MPI_Recv(&value, 1, MPI_INT, MPI_ANY_SOURCE, MPI_ANY_TAG, MPI_COMM_WORLD, &status);
        printf("job %d from rank %d\n", status.MPI_TAG, status.MPI_SOURCE);
        fflush(stdout);
        store(status.MPI_TAG, value);
        MPI_Send(NULL, 0, MPI_INT, status.MPI_SOURCE, next < JOBS ? next++ : STOP, MPI_COMM_WORLD);
    }
    printf("total %d\n", results[JOBS - 1]->total);
}

static void worker(void)
{
    srand(time(NULL) ^ getpid());
    for (;;) {
        MPI_Status status;
        MPI_Recv(NULL, 0, MPI_INT, 0, MPI_ANY_TAG, MPI_COMM_WORLD, &status);
        int job = status.MPI_TAG, value = job * job;
        if (job == STOP)
            return;
        usleep(10000 * (job + 1) + rand() % 22000); /* Later jobs tend to take longer. */
        MPI_Send(&value, 1, MPI_INT, 0, job, MPI_COMM_WORLD);
    }
}

int main(int argc, char **argv)
{
    int rank, ranks;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &ranks);
    if (rank == 0)
        master(ranks);
    else
        worker();
    MPI_Finalize();
    return 0;
}
