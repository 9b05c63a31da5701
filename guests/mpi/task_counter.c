/* Two threads of a rank take tasks from a counter. It is atomic, or with -DLOCKED under a mutex. With -DLIBRARY this is only
 * the library that does so, and with -DUSER only the program that calls it. */
#include <mpi.h>
#include <pthread.h>
#include <stdio.h>

long run_tasks(void);

#ifndef USER
static int next;

static int take(void) {
#ifdef LOCKED
    static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&mutex);
    int task = next++;
    pthread_mutex_unlock(&mutex);
    return task;
#else
    return __atomic_fetch_add(&next, 1, __ATOMIC_SEQ_CST);
#endif
}

static void *work(void *done) {
    while (take() < 100000) ++*(long *)done;
    return NULL;
}

long run_tasks(void) {
    long own = 0, helped = 0;
    pthread_t helper;
    pthread_create(&helper, NULL, work, &helped);
    work(&own);
    pthread_join(helper, NULL);
    return helped;
}
#endif

#ifndef LIBRARY
int main(int argc, char **argv) {
    int provided, rank;
    MPI_Init_thread(&argc, &argv, MPI_THREAD_FUNNELED, &provided);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    long helped = run_tasks(), total;
    MPI_Reduce(&helped, &total, 1, MPI_LONG, MPI_SUM, 0, MPI_COMM_WORLD);
    if (rank == 0) printf("the helpers did %ld tasks\n", total);
    MPI_Finalize();
}
#endif
