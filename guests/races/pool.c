// One thread works while its pool waits at a condition, and what may disturb that.
#include "twins.h"
#include <signal.h>
#include <sys/time.h>

#define WORKERS 3
#define ROUNDS 4

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER, own = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t work_is_there = PTHREAD_COND_INITIALIZER, all_wait = PTHREAD_COND_INITIALIZER;
static int job, busy = WORKERS, table[1 << 16];
static volatile int shared, sums[WORKERS];
static volatile char *block;
static const char *name;
static sem_t has_read;

static void handler(int number)
{
    shared = number; // race handler
}

static void mask_alarm(int how)
{
    sigset_t alarm;
    sigemptyset(&alarm);
    sigaddset(&alarm, SIGALRM);
    must(pthread_sigmask(how, &alarm, NULL));
}

static void *worker(void *argument)
{
    long me = (long)argument;
    mask_alarm(SIG_UNBLOCK);
    for (int done = 0; done < ROUNDS; done++) {
        must(pthread_mutex_lock(&lock));
        if (--busy == 0)
            must(pthread_cond_signal(&all_wait));
        while (job == done)
            must(pthread_cond_wait(&work_is_there, &lock));
        must(pthread_mutex_unlock(&lock));
        sums[me] += table[me];
        if (me == 0 && done == 0 && is(name, "behind"))
            sums[me] = shared & 0, post(&has_read); // race worker
        if (me == 0 && done == 0 && is(name, "freed"))
            free((void *)block); // race freed
    }
    return NULL;
}

static void store(void)
{
    shared = 1; // race store
}

static void events(void)
{
    for (int count = 0; count < 20; count++) {
        must(pthread_mutex_lock(&own));
        must(pthread_mutex_unlock(&own));
    }
}

static void *child(void *argument)
{
    store();
    return argument;
}

static void first_lull(void)
{
    wchar_t wide[8];
    // Calls of it are counted where they are looked at.
    must_be(!is(name, "counted") || mbstowcs(wide, "word", 8) == 4);
    store();
    events();
    if (is(name, "handler")) {
        must_be(setitimer(ITIMER_REAL, &(struct itimerval){.it_value.tv_usec = 50000}, NULL) == 0);
        for (int naps = 0; naps < 100; naps++)
            usleep(10000);
    }
    if (is(name, "created")) {
        pthread_t thread = started(child);
        store();
        ended(thread);
    }
}

int main(int argc, char **argv)
{
    pthread_t workers[WORKERS];
    name = word(argc, argv, 1, "");
    int sweeps = atoi(word(argc, argv, 2, "100"));
    block = malloc(5000);
    must_be(sem_init(&has_read, 0, 0) == 0);
    signal(SIGALRM, handler);
    mask_alarm(SIG_BLOCK);
    // With the lock, so that it has to wait for them in each run.
    must(pthread_mutex_lock(&lock));
    for (long at = 0; at < WORKERS; at++)
        must(pthread_create(&workers[at], NULL, worker, (void *)at));
    for (int round = 0; round < ROUNDS; round++) {
        while (busy > 0)
            must(pthread_cond_wait(&all_wait, &lock));
        must(pthread_mutex_unlock(&lock));
        if (round == 0)
            first_lull();
        if (round == 1 && is(name, "freed"))
            block[1000] = 1; // race user
        for (int sweep = 0; sweep < sweeps; sweep++)
            for (size_t at = 0; at < sizeof table / sizeof *table; at++)
                table[at] ^= sums[at % 2] + sweep;
        must(pthread_mutex_lock(&lock));
        job++, busy = WORKERS;
        must(pthread_cond_broadcast(&work_is_there));
        if (round == 0 && is(name, "behind")) {
            // Where the lull has ended. The reader must not come behind it by the lock.
            must(pthread_mutex_unlock(&lock));
            store();
            await(&has_read);
            must(pthread_mutex_lock(&lock));
        }
    }
    must(pthread_mutex_unlock(&lock));
    for (int at = 0; at < WORKERS; at++)
        ended(workers[at]);
}
