// Two sections update a counter. The argument says how many take the lock; with a second one the counter is on the heap.
#include <omp.h>
#include <stdlib.h>

static int errors;
static omp_lock_t lock;

static void add(int *counter, int locks)
{
    if (locks)
        omp_set_lock(&lock);
    *counter += 1;
    if (locks)
        omp_unset_lock(&lock);
}

int main(int argc, char **argv)
{
    int locking = atoi(argv[1]);
    int *counter = argc > 2 ? calloc(1, sizeof *counter) : &errors;
    omp_init_lock(&lock);
#pragma omp parallel sections num_threads(2)
    {
#pragma omp section
        add(counter, locking > 0);
#pragma omp section
        add(counter, locking > 1);
    }
}
