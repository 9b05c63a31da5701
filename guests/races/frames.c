// A frame that a thread writes in each of its critical sections, and has returned from by the end of
// each: the detector stops noting it. Others may get at it all the same.
#include "twins.h"

// More critical sections than it takes.
#define ROUNDS 200

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static sem_t told, done;
static volatile int *where;

enum use { ALONE, TELL, LEND };

// In the middle of the frame, so that no call of the thread's loop comes so far down.
__attribute__((noinline)) static void with_frame(enum use use)
{
    volatile int frame[512];
    frame[256] = 1; // race own
    if (use == ALONE)
        return;
    // By a way that the compiler does not follow: it would refuse.
    volatile int *volatile address = &frame[256];
    where = address;
    if (use == LEND) {
        post(&told);
        await(&done);
    }
}

static void calls_often(void)
{
    for (int round = 0; round < ROUNDS; round++) {
        must(pthread_mutex_lock(&mutex));
        with_frame(ALONE);
        must(pthread_mutex_unlock(&mutex));
    }
}

// The other thread knows all but one write, which is in no log.
static void *goes_on(void *argument)
{
    calls_often();
    with_frame(TELL);
    post(&told);
    with_frame(ALONE);
    await(&done);
    return argument;
}

static void *stops(void *argument)
{
    calls_often();
    with_frame(TELL);
    post(&told);
    await(&done);
    return argument;
}

static void *lends(void *argument)
{
    calls_often();
    with_frame(LEND);
    calls_often();
    return argument;
}

static void *reads(void *argument)
{
    await(&told);
    (void)*where; // race reads
    post(&done);
    return argument;
}

int main(int argc, char **argv)
{
    static const struct twins all[] = {
        { "gone", goes_on, reads },
        { "gone_in_order", stops, reads },
        { "lent", lends, reads },
    };
    must_be(sem_init(&told, 0, 0) == 0 && sem_init(&done, 0, 0) == 0);
    each_unlock_counts(&mutex);
    run_chosen(all);
    return 0;
}
