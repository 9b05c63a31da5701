// A fast timer interrupts a loop of one kind of call. The output depends on the round in which each handler ran.
// A call at which relive runs no handler is followed by a lock.
#include "../transcript.h"
#include <semaphore.h>
#include <signal.h>
#include <sys/time.h>
#include <time.h>

enum { INTERVAL_MICROSECONDS = 100 };

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_mutex_t recursive = PTHREAD_RECURSIVE_MUTEX_INITIALIZER_NP;
static pthread_rwlock_t rwlock = PTHREAD_RWLOCK_INITIALIZER;
static pthread_cond_t condition = PTHREAD_COND_INITIALIZER;
static pthread_spinlock_t spin_lock;
static pthread_barrier_t barrier;
static sem_t semaphore;
static volatile sig_atomic_t handled;

static void on_alarm(int number)
{
    (void)number;
    handled = 1;
}

static void use_mutex(void)
{
    must(pthread_mutex_lock(&mutex));
    must(pthread_mutex_unlock(&mutex));
}

static void use_trylock(void)
{
    must(pthread_mutex_trylock(&mutex));
    must_be(pthread_mutex_trylock(&mutex) == EBUSY);
    must(pthread_mutex_unlock(&mutex));
}

static void use_recursive(void)
{
    must(pthread_mutex_lock(&recursive));
    must(pthread_mutex_lock(&recursive));
    must(pthread_mutex_unlock(&recursive));
    must(pthread_mutex_unlock(&recursive));
}

static void use_rwlock(void)
{
    must(pthread_rwlock_rdlock(&rwlock));
    must(pthread_rwlock_unlock(&rwlock));
    must(pthread_rwlock_wrlock(&rwlock));
    must(pthread_rwlock_unlock(&rwlock));
}

static void use_spin_lock(void)
{
    must(pthread_spin_lock(&spin_lock));
    must(pthread_spin_unlock(&spin_lock));
}

static void use_semaphore(void)
{
    must(sem_post(&semaphore));
    while (sem_wait(&semaphore) != 0)
        must_be(errno == EINTR);
    must_be(sem_trywait(&semaphore) != 0);
}

static void use_condition(void)
{
    must(pthread_cond_signal(&condition));
    must(pthread_cond_broadcast(&condition));
    use_mutex();
}

static void use_barrier(void)
{
    must_be(pthread_barrier_wait(&barrier) == PTHREAD_BARRIER_SERIAL_THREAD);
}

static void use_heap(void)
{
    void *volatile small = malloc(24);
    void *volatile large = malloc(5000);
    free(small);
    free(large);
    use_mutex();
}

static void use_clock(void)
{
    struct timespec now;
    must(clock_gettime(CLOCK_MONOTONIC, &now));
    use_mutex();
}

static void use_system_call(void)
{
    must_be(access("/", F_OK) == 0);
    use_mutex();
}

static void use_mask(void)
{
    sigset_t all, before;
    sigfillset(&all);
    must(pthread_sigmask(SIG_BLOCK, &all, &before));
    must(pthread_sigmask(SIG_SETMASK, &before, NULL));
    use_mutex();
}

static void use_stream(void)
{
    must(fflush(stderr));
    use_mutex();
}

static const struct {
    const char *name;
    void (*call)(void);
} kinds[] = {
    {"mutex", use_mutex}, {"trylock", use_trylock}, {"recursive", use_recursive}, {"rwlock", use_rwlock},
    {"spin_lock", use_spin_lock}, {"semaphore", use_semaphore}, {"condition", use_condition}, {"barrier", use_barrier},
    {"heap", use_heap}, {"clock", use_clock}, {"system_call", use_system_call}, {"mask", use_mask}, {"stream", use_stream},
};

static uint64_t interrupt(void (*call)(void), int signals)
{
    // The timer fires once for each signal, so that a slow machine cannot fall behind it.
    const struct itimerval once = {.it_value.tv_usec = INTERVAL_MICROSECONDS};
    uint64_t hash = 0;
    for (int sent = 0; sent < signals; sent++) {
        uint64_t rounds = 0;
        handled = 0;
        must(setitimer(ITIMER_REAL, &once, NULL));
        for (; !handled; rounds++)
            call();
        hash = fold(hash, rounds);
    }
    return hash;
}

static void *nothing(void *argument)
{
    return argument;
}

// KIND|all SIGNALS
int main(int argc, char **argv)
{
    const char *wanted = word(argc, argv, 1, "all");
    struct sigaction action = {.sa_handler = on_alarm};
    pthread_t thread;
    // libc takes shortcuts until a process has had a second thread.
    must(pthread_create(&thread, NULL, nothing, NULL));
    must(pthread_join(thread, NULL));
    must(sigaction(SIGALRM, &action, NULL));
    must(pthread_spin_init(&spin_lock, 0));
    must(pthread_barrier_init(&barrier, NULL, 1));
    must(sem_init(&semaphore, 0, 0));
    for (size_t at = 0; at < sizeof kinds / sizeof *kinds; at++) {
        if (strcmp(wanted, "all") != 0 && strcmp(wanted, kinds[at].name) != 0)
            continue;
        uint64_t hash = interrupt(kinds[at].call, number(argc, argv, 2, 100));
        printf("%s %016llx\n", kinds[at].name, (unsigned long long)hash);
    }
    return 0;
}
