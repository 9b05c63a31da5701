// A thread makes calls until a flag stops it, and the program prints their number. A macro chooses the flag's
// declaration. With LOCKED a spin lock protects the flag, and no volatile object is shared.

#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

struct worker {
#ifdef MEMBER
    volatile char stopped;
#else
    char stopped;
#endif
    long calls;
};

#if defined GLOBAL
volatile sig_atomic_t stopped;
#elif defined ATOMIC
static atomic_bool stopped[2];
#elif defined LOCAL
static void *shared;
#elif defined LOCKED
static pthread_spinlock_t lock;
static __thread volatile int own;
#endif

static int is_stopped(struct worker *worker)
{
#if defined GLOBAL
    return stopped;
#elif defined ATOMIC
    return stopped[1];
#elif defined LOCAL
    return *(volatile int *)shared;
#elif defined LOCKED
    pthread_spin_lock(&lock);
    volatile int seen = worker->stopped + own;
    pthread_spin_unlock(&lock);
    return seen;
#else
    return worker->stopped;
#endif
}

static void *work(void *argument)
{
    struct worker *worker = argument;
    while (!is_stopped(worker))
        worker->calls += access("/", R_OK) == 0;
    return NULL;
}

int main(void)
{
    struct worker *worker = calloc(1, sizeof *worker);
#if defined LOCAL
    volatile int stopped = 0;
    shared = (void *)&stopped;
#elif defined LOCKED
    pthread_spin_init(&lock, PTHREAD_PROCESS_PRIVATE);
#endif
    pthread_t thread;
    pthread_create(&thread, NULL, work, worker);
    usleep(2000);
#if defined GLOBAL || defined LOCAL
    stopped = 1;
#elif defined ATOMIC
    atomic_store_explicit(&stopped[1], 1, memory_order_release);
#elif defined LOCKED
    pthread_spin_lock(&lock);
    worker->stopped = 1;
    pthread_spin_unlock(&lock);
#else
    worker->stopped = 1;
#endif
    pthread_join(thread, NULL);
    printf("%ld calls\n", worker->calls);
}
