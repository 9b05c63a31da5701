// Hand-overs through atomic variables and descriptors: `flags KIND right|wrong`. The threads take their turns through a
// relaxed counter, which orders nothing.
#include <fcntl.h>
#include <pthread.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define LOAD_ACQUIRE(variable) __atomic_load_n(&(variable), __ATOMIC_ACQUIRE)
#define IS(name) !strcmp(kind, name)

static const char *kind;
static int is_right, turn, log_descriptor;
int answer, ready, reading[2], newest = -1;

static void await_turn(int number)
{
    while (__atomic_load_n(&turn, __ATOMIC_RELAXED) != number)
        sched_yield();
}

static void pass_turn(void)
{
    __atomic_fetch_add(&turn, 1, __ATOMIC_RELAXED);
}

static __attribute__((noipa)) int load_plainly(void)
{
    return ready;
}

static __attribute__((noipa)) int load_through_macro(void)
{
    return LOAD_ACQUIRE(ready);
}

static void *worker(void *number)
{
    long me = (long)number;
    await_turn(1 + me);
    if (IS("replaced")) {
        reading[me] = 20 + me;
        // An exchange passes on what the first thread has released. A store does not.
        if (is_right)
            __atomic_exchange_n(&newest, me, __ATOMIC_RELEASE);
        else
            __atomic_store_n(&newest, me, __ATOMIC_RELEASE);
    } else if (IS("dup2") && me == 0) {
        if (is_right)
            dprintf(log_descriptor, "still open\n");
        else
            close(log_descriptor);
    } else if (me == 0) {
        answer = 42;
        __atomic_store_n(&ready, 1, __ATOMIC_SEQ_CST);
    }
    pass_turn();
    return NULL;
}

int main(int argc, char **argv)
{
    pthread_t threads[2];
    kind = argv[1];
    is_right = argc > 2 && !strcmp(argv[2], "right");
    int (*load)(void) = is_right ? load_through_macro : load_plainly;
    log_descriptor = open("/dev/null", O_WRONLY);
    int fresh = open("/dev/null", O_WRONLY);
    for (long at = 0; at < 2; at++)
        pthread_create(&threads[at], NULL, worker, (void *)at);
    if (IS("load_before"))
        printf("%d\n", load());
    if (IS("dup2"))
        dup2(fresh, log_descriptor);
    pass_turn();
    await_turn(3);
    if (IS("load_after") && load())
        printf("%d\n", answer);
    if (IS("replaced") && LOAD_ACQUIRE(newest) == 1)
        printf("%d\n", reading[0] + reading[1]);
    for (long at = 0; at < 2; at++)
        pthread_join(threads[at], NULL);
    return 0;
}
