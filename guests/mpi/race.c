// One data race in one rank of a threaded job: on rank 1, two threads update a
// counter without a lock. Everything else is ordered, including the buffers that
// receives fill. The output varies, but does not depend on the counter.
#include "common.h"
#include <pthread.h>

// Not static, so that the compiler keeps the updates.
long threads_started;

static pthread_mutex_t transcript_lock = PTHREAD_MUTEX_INITIALIZER;

// Two threads receive half of the previous rank's burst each.
static void receive_half(char name)
{
    for (int i = 0; i < BURST / 2; i++) {
        int value;
        MPI_Status status;
        random_pause();
        MPI_Recv(&value, 1, MPI_INT, MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, &status);
        pthread_mutex_lock(&transcript_lock);
        note("%c", name);
        note_message(value, &status);
        pthread_mutex_unlock(&transcript_lock);
    }
}

static void *first(void *unused)
{
    if (rank == 1)
        threads_started += 1; /* race */
    receive_half('a');
    return unused;
}

static void *second(void *unused)
{
    if (rank == 1)
        threads_started += 1; /* race */
    receive_half('b');
    return unused;
}

int main(int argc, char **argv)
{
    pthread_t threads[2];
    start(&argc, &argv, MPI_THREAD_MULTIPLE);
    check(pthread_create(&threads[0], NULL, first, NULL) == 0);
    check(pthread_create(&threads[1], NULL, second, NULL) == 0);
    send_burst((rank + 1) % size, 3, WORLD);
    pthread_join(threads[0], NULL);
    pthread_join(threads[1], NULL);
    report("order");
    MPI_Finalize();
    return 0;
}
