// MPI_THREAD_MULTIPLE: the threads of each rank share one communicator and use
// equal tags, so which thread gets which message depends on the order of the
// threads as well as on the order of arrival. Also pthread synchronisation
// between MPI calls. Every line varies. "t1 2.0.3" says that thread 1 got
// message 3 of thread 0 on rank 2.
#include "common.h"
#include <pthread.h>
#include <semaphore.h>
#include <stdint.h>

enum { THREADS = 3, ROUNDS = 4, TAG = 1 };

static int next, previous;

// What each thread has seen. The main thread reads it after joining them.
static char seen[THREADS][1024];

__attribute__((format(printf, 2, 3))) static void see(int self, const char *format, ...)
{
    size_t length = strlen(seen[self]);
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(seen[self] + length, sizeof seen[self] - length, format, arguments);
    va_end(arguments);
}

static int message(int self, int round)
{
    return payload(rank, TAG, self * 10 + round);
}

static void see_message(int self, int value, const MPI_Status *status)
{
    check(source_of(value) == status->MPI_SOURCE && tag_of(value) == status->MPI_TAG);
    see(self, " %d.%d.%d", source_of(value), index_of(value) / 10, index_of(value) % 10);
}

static void (*task)(int self);

static void *run_task(void *self)
{
    task((int)(intptr_t)self);
    return NULL;
}

static void phase(const char *label, void (*function)(int self))
{
    pthread_t threads[THREADS];
    task = function;
    for (intptr_t t = 0; t < THREADS; t++)
        check(pthread_create(&threads[t], NULL, run_task, (void *)t) == 0);
    for (int t = 0; t < THREADS; t++) {
        pthread_join(threads[t], NULL);
        note("t%d%s", t, seen[t]);
        seen[t][0] = 0;
    }
    report(label);
}

// Sends ROUNDS messages, to `even` and `odd` in turn, and calls `receive` as often.
static void exchange(int self, int even, int odd, void (*receive)(int self))
{
    int values[ROUNDS];
    MPI_Request sends[ROUNDS];
    for (int round = 0; round < ROUNDS; round++) {
        values[round] = message(self, round);
        random_pause();
        MPI_Isend(&values[round], 1, MPI_INT, round % 2 ? odd : even, TAG, WORLD, &sends[round]);
    }
    for (int round = 0; round < ROUNDS; round++) {
        random_pause();
        receive(self);
    }
    MPI_Waitall(ROUNDS, sends, MPI_STATUSES_IGNORE);
}

static void receive_from(int self, int source)
{
    int value;
    MPI_Status status;
    MPI_Recv(&value, 1, MPI_INT, source, TAG, WORLD, &status);
    see_message(self, value, &status);
}

static void receive_fixed(int self) { receive_from(self, previous); }
static void receive_any(int self) { receive_from(self, MPI_ANY_SOURCE); }

static void receive_matched(int self)
{
    int value;
    MPI_Message matched;
    MPI_Status status;
    MPI_Mprobe(MPI_ANY_SOURCE, MPI_ANY_TAG, WORLD, &matched, &status);
    random_pause();
    MPI_Mrecv(&value, 1, MPI_INT, &matched, MPI_STATUS_IGNORE);
    see_message(self, value, &status);
}

static void fixed(int self) { exchange(self, next, next, receive_fixed); }
static void wildcard(int self) { exchange(self, next, previous, receive_any); }
static void mprobe(int self) { exchange(self, next, previous, receive_matched); }

// Wildcard and fixed receives compete for the messages of one source.
static void mixed(int self) { exchange(self, next, next, self == 0 ? receive_any : receive_fixed); }

static void sendrecv(int self)
{
    for (int round = 0; round < 2; round++) {
        int sent = message(self, round), value;
        MPI_Status status;
        random_pause();
        MPI_Sendrecv(&sent, 1, MPI_INT, next, TAG, &value, 1, MPI_INT, self % 2 ? previous : MPI_ANY_SOURCE, TAG,
                     WORLD, &status);
        see_message(self, value, &status);
    }
}

// A queue of posted receives.
enum { POSTS = 2 * ROUNDS };
static pthread_mutex_t queue_lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t queue_filled = PTHREAD_COND_INITIALIZER;
static MPI_Request queue[POSTS];
static int buffers[POSTS], posted, taken;

// Returns the next entry of the queue, or -1 when all have been taken.
static int take(void)
{
    pthread_mutex_lock(&queue_lock);
    while (taken == posted && taken < POSTS)
        pthread_cond_wait(&queue_filled, &queue_lock);
    int n = taken < POSTS ? taken++ : -1;
    pthread_mutex_unlock(&queue_lock);
    return n;
}

// Thread 0 posts the receives and sends. Thread 1 completes them by waiting, thread 2 by testing.
static void handover(int self)
{
    for (int n = 0; self == 0 && n < POSTS; n++) {
        int value = message(self, n);
        MPI_Irecv(&buffers[n], 1, MPI_INT, MPI_ANY_SOURCE, TAG, WORLD, &queue[n]);
        pthread_mutex_lock(&queue_lock);
        posted++;
        pthread_cond_broadcast(&queue_filled);
        pthread_mutex_unlock(&queue_lock);
        random_pause();
        MPI_Send(&value, 1, MPI_INT, n % 2 ? previous : next, TAG, WORLD);
    }
    for (int n; self != 0 && (n = take()) >= 0;) {
        int done, failures = 0;
        MPI_Status status;
        if (self == 1)
            MPI_Wait(&queue[n], &status);
        else
            while (MPI_Test(&queue[n], &done, &status), !done)
                poll_failed(&failures);
        see(self, " #%d f%d", n, failures);
        see_message(self, buffers[n], &status);
    }
}

static pthread_once_t once = PTHREAD_ONCE_INIT;
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_rwlock_t rwlock = PTHREAD_RWLOCK_INITIALIZER;
static pthread_barrier_t barrier;
static sem_t semaphore;
static _Thread_local int initialised_here;
static int mutex_tickets, semaphore_tickets, version;

static void initialise(void)
{
    initialised_here = 1;
    srand(1);
}

// Receives a message, then competes with the other threads for each kind of object.
static void receive_and_synchronise(int self)
{
    int failures = 0;
    receive_any(self);
    while (pthread_mutex_trylock(&mutex) != 0)
        poll_failed(&failures);
    see(self, " f%d m%d", failures, mutex_tickets++);
    usleep(100);
    pthread_mutex_unlock(&mutex);

    if (self == 0) {
        pthread_rwlock_wrlock(&rwlock);
        version++;
    } else {
        pthread_rwlock_rdlock(&rwlock);
        see(self, " v%d", version);
    }
    pthread_rwlock_unlock(&rwlock);

    sem_wait(&semaphore);
    see(self, " s%d", semaphore_tickets++);
    sem_post(&semaphore);
    see(self, " r%d", rand() % 100);
}

static void synchronisation(int self)
{
    random_pause();
    pthread_once(&once, initialise);
    if (initialised_here)
        see(self, " once");
    exchange(self, next, previous, receive_and_synchronise);
    if (pthread_barrier_wait(&barrier) == PTHREAD_BARRIER_SERIAL_THREAD)
        see(self, " serial");
    check(mutex_tickets == THREADS * ROUNDS && semaphore_tickets == THREADS * ROUNDS && version == ROUNDS);
}

int main(int argc, char **argv)
{
    start(&argc, &argv, MPI_THREAD_MULTIPLE);
    next = (rank + 1) % size;
    previous = (rank + size - 1) % size;
    pthread_barrier_init(&barrier, NULL, THREADS);
    sem_init(&semaphore, 0, 1);

    phase("fixed", fixed);
    phase("wildcard", wildcard);
    phase("mixed", mixed);
    phase("mprobe", mprobe);
    phase("sendrecv", sendrecv);
    phase("handover", handover);
    phase("synchronisation", synchronisation);
    MPI_Finalize();
    return 0;
}
