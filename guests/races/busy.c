// One access among many short critical sections, which the detector checks in a way of their own
// once a thread has had some dozens.
#include "twins.h"

enum { ROUNDS = 200, ACCESSED_IN = 150 };

static pthread_mutex_t first = PTHREAD_MUTEX_INITIALIZER, second = PTHREAD_MUTEX_INITIALIZER;
static volatile int shared;

static void writes(void)
{
    shared = 1; // race writes
}

static void reads(void)
{
    (void)shared; // race reads
}

static void *locks_often(pthread_mutex_t *mutex, void (*access)(void))
{
    for (int round = 0; round < ROUNDS; round++) {
        must(pthread_mutex_lock(mutex));
        if (round == ACCESSED_IN)
            access();
        must(pthread_mutex_unlock(mutex));
    }
    return NULL;
}

static void *writer(void *argument)
{
    (void)argument;
    return locks_often(&first, writes);
}

static void *reader(void *argument)
{
    (void)argument;
    return locks_often(&first, reads);
}

static void *reader_apart(void *argument)
{
    (void)argument;
    return locks_often(&second, reads);
}

int main(int argc, char **argv)
{
    static const struct twins all[] = {
        { "same", writer, reader },
        { "different", writer, reader_apart },
    };
    each_unlock_counts(&first);
    each_unlock_counts(&second);
    run_chosen(all);
    return 0;
}
