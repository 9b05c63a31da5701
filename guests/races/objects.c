// Synchronisation objects are memory: a use races with an unordered initialisation, destruction or free. A mutex can also
// be misused.
#include "twins.h"
#include <sys/wait.h>

static struct box {
    char name[32];
    pthread_mutex_t mutex;
    pthread_cond_t condition;
    pthread_rwlock_t rwlock;
    pthread_spinlock_t spin;
    pthread_barrier_t barrier;
    sem_t semaphore;
    long count;
} *box;

static const char *object, *end;

#define EACH(mutex, condition, rwlock, spin, barrier, semaphore, count) \
    (is(object, "mutex")       ? (mutex)                                \
     : is(object, "condition") ? (condition)                            \
     : is(object, "rwlock")    ? (rwlock)                               \
     : is(object, "spin")      ? (spin)                                 \
     : is(object, "barrier")   ? (barrier)                              \
     : is(object, "semaphore") ? (semaphore)                            \
                               : (count))
#define USE                                                                                         \
    EACH(pthread_mutex_lock(&box->mutex) || pthread_mutex_unlock(&box->mutex),                      \
         pthread_cond_signal(&box->condition),                                                      \
         pthread_rwlock_rdlock(&box->rwlock) || pthread_rwlock_unlock(&box->rwlock),                \
         pthread_spin_lock(&box->spin) || pthread_spin_unlock(&box->spin),                          \
         pthread_barrier_wait(&box->barrier) != PTHREAD_BARRIER_SERIAL_THREAD, sem_post(&box->semaphore), \
         __sync_fetch_and_add(&box->count, 1) < 0)
#define INITIALISE                                                                            \
    EACH(pthread_mutex_init(&box->mutex, NULL), pthread_cond_init(&box->condition, NULL),     \
         pthread_rwlock_init(&box->rwlock, NULL), pthread_spin_init(&box->spin, 0),           \
         pthread_barrier_init(&box->barrier, NULL, 1), sem_init(&box->semaphore, 0, 0), 0)
#define DESTROY                                                                        \
    EACH(pthread_mutex_destroy(&box->mutex), pthread_cond_destroy(&box->condition),    \
         pthread_rwlock_destroy(&box->rwlock), pthread_spin_destroy(&box->spin),       \
         pthread_barrier_destroy(&box->barrier), sem_destroy(&box->semaphore), 0)

static void *uses(void *argument)
{
    if (is(end, "freed") || is(end, "init"))
        outlive_the_other();
    must(USE); // race use
    return argument;
}

static void *ends(void *argument)
{
    if (is(end, "free") || is(end, "destroy"))
        outlive_the_other();
    if (is(end, "init"))
        must(INITIALISE); // race init
    else if (is(end, "destroy"))
        must(DESTROY); // race destroy
    else
        free(box); // race free
    return argument;
}

static void *locks(void *argument)
{
    must(pthread_mutex_lock(&box->mutex)); // race lock
    return argument;
}

// The handlers of a fork lock a mutex in the parent and unlock it in the child, which is right.
static void fork_while_locked(void)
{
    int status;
    locks(NULL);
    pid_t child = fork();
    must(pthread_mutex_unlock(&box->mutex));
    if (child == 0)
        _exit(0);
    must_be(waitpid(child, &status, 0) == child && status == 0);
}

// usage: objects OBJECT free|freed|init|destroy|joined, or objects mutex foreign|locked|own|fork
int main(int argc, char **argv)
{
    object = word(argc, argv, 1, "");
    end = word(argc, argv, 2, "");
    box = calloc(1, sizeof *box);
    must(INITIALISE);
    if (is(end, "joined")) {
        pthread_t bystander = started(idle);
        side_by_side(uses, uses, NULL);
        must(DESTROY);
        free(box);
        ended(bystander);
    } else if (is(end, "fork")) {
        fork_while_locked();
    } else if (is(end, "foreign")) {
        ended(started(locks));
        must(pthread_mutex_unlock(&box->mutex)); // race foreign
    } else if (is(end, "locked") || is(end, "own")) {
        is(end, "own") ? (void)locks(NULL) : ended(started(locks));
        must_be(pthread_mutex_destroy(&box->mutex) == EBUSY); // race locked
    } else if (is(end, "freed") || is(end, "init")) {
        side_by_side(ends, uses, NULL);
    } else {
        side_by_side(uses, ends, NULL);
    }
    return 0;
}
