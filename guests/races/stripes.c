// Many mutexes, of which most unlocks tell nobody anything new: the detector ends no segment there.
#include "twins.h"
#include <sched.h>
#include <sys/wait.h>

enum { STRIPES = 64, ROUNDS = 20000, FEW = 600 };

static struct {
    pthread_mutex_t mutex;
    long count;
} stripes[STRIPES];
static pthread_mutex_t gate = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t turned = PTHREAD_COND_INITIALIZER;
static volatile int shared;

static void count_in(int stripe)
{
    must(pthread_mutex_lock(&stripes[stripe].mutex));
    stripes[stripe].count++;
    must(pthread_mutex_unlock(&stripes[stripe].mutex));
}

static void count_in_all(int from)
{
    for (int stripe = from; stripe < STRIPES; stripe++)
        count_in(stripe);
}

static int number_of_thread(void)
{
    static int threads;
    must(pthread_mutex_lock(&gate));
    int number = ++threads;
    must(pthread_mutex_unlock(&gate));
    return number;
}

static void count_at_random(int rounds, void (*between)(int round))
{
    unsigned seed = (unsigned)number_of_thread();
    for (int round = 0; round < rounds; round++) {
        seed = seed * 1103515245 + 12345;
        count_in(seed >> 16 & (STRIPES - 1));
        between(round);
    }
}

static void yields(int round)
{
    if (round % 1000 == 0)
        sched_yield();
}

static void *counts(void *argument)
{
    count_at_random(ROUNDS, yields);
    return argument;
}

// Behind a sleep a thread's clock jumps, whatever its next lock follows.
static void sleeps(int round)
{
    if (round % 4 == 0)
        usleep(50);
}

static void *counts_and_sleeps(void *argument)
{
    count_at_random(FEW, sleeps);
    return argument;
}

// A wake-up follows the last unlock of its mutex, though its clock jumps behind the signal.
static void *takes_turns(void *argument)
{
    static int turn;
    pthread_mutex_t *mutex = &stripes[0].mutex;
    int me = number_of_thread() % 2;
    for (int round = 0; round < FEW / 10; round++) {
        must(pthread_mutex_lock(mutex));
        while (turn != me)
            must(pthread_cond_wait(&turned, mutex));
        must(pthread_mutex_unlock(mutex));
        usleep(50);
        count_in(0);
        must(pthread_mutex_lock(mutex));
        turn = !me;
        must(pthread_mutex_unlock(mutex));
        must(pthread_cond_signal(&turned));
    }
    return argument;
}

// The child comes to mutexes that were unlocked in a segment of its parent.
static void *forks(void *argument)
{
    count_in_all(0);
    count_in_all(0);
    pid_t child = fork();
    if (child == 0) {
        for (int stripe = STRIPES - 1; stripe >= 0; stripe--)
            count_in(stripe);
        _exit(0);
    }
    must_be(waitpid(child, NULL, 0) == child);
    return argument;
}

// An attempt that fails orders nothing.
static void await_gate(void)
{
    while (pthread_mutex_trylock(&gate) == 0) {
        must(pthread_mutex_unlock(&gate));
        usleep(200);
    }
}

// The write stands between two unlocks, of which only the first counts.
static void *writes_between(void *argument)
{
    count_in_all(0);
    count_in_all(0);
    shared = 1; // race between
    count_in_all(1);
    must(pthread_mutex_lock(&gate));
    return argument;
}

static void *follows_the_first(void *argument)
{
    await_gate();
    count_in(0);
    (void)shared; // race follows
    return argument;
}

static void *follows_the_second(void *argument)
{
    await_gate();
    count_in(1);
    (void)shared;
    count_in_all(0);
    return argument;
}

static void *keeps_all(void *argument)
{
    count_in_all(0);
    count_in_all(0);
    for (int stripe = 0; stripe < STRIPES; stripe++)
        must(pthread_mutex_lock(&stripes[stripe].mutex));
    must(pthread_mutex_lock(&gate));
    return argument;
}

// glibc lets it. No lock of this thread follows the other's unlocks, and yet they happened before.
static void *unlocks_for_the_other(void *argument)
{
    await_gate();
    for (int stripe = 0; stripe < STRIPES; stripe++)
        must(pthread_mutex_unlock(&stripes[stripe].mutex));
    count_in_all(0);
    return argument;
}

int main(int argc, char **argv)
{
    static const struct twins all[] = {
        { "counts", counts, counts },
        { "sleeps", counts_and_sleeps, counts_and_sleeps },
        { "turns", takes_turns, takes_turns },
        { "forks", forks, idle },
        { "first", writes_between, follows_the_first },
        { "second", writes_between, follows_the_second },
        { "for_the_other", keeps_all, unlocks_for_the_other },
    };
    run_chosen(all);
    return 0;
}
