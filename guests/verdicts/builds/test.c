// A test with threads. With the argument "fail" it has the defect that its sanitizer finds, or else exits with 3.
#include <limits.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

static int fails;
static volatile int shared;
static atomic_int has_written;

static void *work(void *unused) {
#ifdef LEAKS
    for (int i = 0; fails && i < 100; i++) {
        char *volatile block = malloc(100);
        block[0] = 1;
    }
#endif
    shared = 1;
    atomic_store_explicit(&has_written, 1, memory_order_relaxed);
    return unused;
}

int main(int argc, char **argv) {
    pthread_t thread;
    fails = argc > 1 && !strcmp(argv[1], "fail");
    if (pthread_create(&thread, NULL, work, NULL)) return 2;
#ifdef RACES
    while (!atomic_load_explicit(&has_written, memory_order_relaxed)) sched_yield();
    if (fails) shared = 2;
#endif
    pthread_join(thread, NULL);
    volatile char *block = malloc(8);
#if defined OVERFLOWS
    block[fails ? 8 : 0] = 1;
#elif defined UNINITIALISED
    if (fails && block[0] == 7) shared = 3;
#elif defined UNDEFINED
    shared = INT_MAX - 1 + fails + shared;
#elif !defined LEAKS && !defined RACES
    if (fails) exit(3);
#endif
    free((void *)block);
}
