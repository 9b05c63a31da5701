/* Two threads, or with the argument "fork" two processes, enter two objects in opposite orders: one after the other,
 * or with any argument at the same time. Each then writes a file before it waits for ever. */
#include "relive.h"
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

static struct { relive_object sides[2]; _Atomic int inside; } own, *shared = &own;
static int together;

static void *take(void *argument) {
    long first = (long)argument;
    relive_write_enter(&shared->sides[first]);
    shared->inside++;
    while (together && shared->inside < 2) {}
    if (together) fclose(fopen(first ? "second" : "first", "w"));
    relive_read_enter(&shared->sides[1 - first]); /* the inner entry */
    relive_read_exit(&shared->sides[1 - first]);
    relive_write_exit(&shared->sides[first]);
    return NULL;
}

int main(int argc, char **argv) {
    pthread_t threads[2];
    together = argc > 1;
    if (together && !strcmp(argv[1], "fork")) {
        shared = mmap(NULL, sizeof own, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
        take((void *)(long)(fork() == 0));
    }
    for (long i = 0; i < 2; i++) {
        pthread_create(&threads[i], NULL, take, (void *)i);
        if (!together || i == 1) pthread_join(threads[i], NULL);
    }
}
