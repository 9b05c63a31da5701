// Two clerks sell the last ticket. The tests of `hunt --again` put each attempt at a fix in place of the marked lines.
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <unistd.h>

pthread_mutex_t stock = PTHREAD_MUTEX_INITIALIZER, till = PTHREAD_MUTEX_INITIALIZER;
static atomic_int left = 1, sold;

static void *sell(void *clerk)
{
    if (left > 0) { // <bug>
        left--;     // <bug>
        sold++;     // <bug>
    }               // <bug>
    return clerk;
}

static void *work(void *clerk)
{
    sell(clerk);
    return NULL;
}

int main(int argc, char **argv)
{
    // One argument skips the test, and two run another one.
    if (argc > 2)
        sell(NULL);
    if (argc > 1)
        return 0;
    pthread_t clerks[2];
    for (int index = 0; index < 2; index++)
        pthread_create(&clerks[index], NULL, work, index ? argv : NULL);
    for (int index = 0; index < 2; index++)
        pthread_join(clerks[index], NULL);
    return sold != 1;
}
