// Threads that nest locks, one after the other so that nothing hangs. `inversions KIND` says how they nest them.
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

static const char *kind;
static pthread_mutex_t forks[3], outer;
static pthread_rwlock_t shelves[2], outer_rwlock;

static int is(const char *name) { return strcmp(kind, name) == 0; }

static void nest(pthread_mutex_t *first, pthread_mutex_t *second) {
    pthread_mutex_lock(first);  // outer
    if (is("trylock")) pthread_mutex_trylock(second);
    else pthread_mutex_lock(second);  // inner
    pthread_mutex_unlock(second);
    pthread_mutex_unlock(first);
}

static void *run(void *argument) {
    long own = (long)argument, other = (own + 1) % (is("three") ? 3 : 2);
    if (is("guarded") || (is("half-guarded") && own == 0)) pthread_mutex_lock(&outer);
    if (is("read-guarded")) pthread_rwlock_rdlock(&outer_rwlock);
    if (is("readers")) {
        pthread_rwlock_rdlock(&shelves[own]);
        pthread_rwlock_rdlock(&shelves[other]);
        pthread_rwlock_unlock(&shelves[other]);
        pthread_rwlock_unlock(&shelves[own]);
    } else if (is("ordered")) {
        nest(&forks[0], &forks[1]);
    } else {
        // These are other mutexes than the first thread's, at the same addresses.
        if (is("reused")) pthread_mutex_init(&forks[0], NULL), pthread_mutex_init(&forks[1], NULL);
        nest(&forks[own], &forks[other]);
    }
    if (is("read-guarded")) pthread_rwlock_unlock(&outer_rwlock);
    if (is("guarded") || (is("half-guarded") && own == 0)) pthread_mutex_unlock(&outer);
    return NULL;
}

static void lock_first(void) { pthread_mutex_lock(&forks[0]); }
static void unlock_first(void) { pthread_mutex_unlock(&forks[0]); }

// A lock that is held only during a fork is not held afterwards.
static void fork_and_lock_second(void) {
    pthread_atfork(lock_first, unlock_first, unlock_first);
    if (fork() == 0) _exit(0);
    wait(NULL);
    pthread_mutex_lock(&forks[1]);
    pthread_mutex_unlock(&forks[1]);
}

int main(int count, char **arguments) {
    kind = arguments[count - 1];
    for (long own = 0; own < (is("three") ? 3 : 2); own++) {
        pthread_t thread;
        if (is("atfork") && own == 0) fork_and_lock_second();
        else if (is("one-thread")) run((void *)own);
        else pthread_create(&thread, NULL, run, (void *)own), pthread_join(thread, NULL);
    }
    return 0;
}
