// The handler of the abort in a double free waits for a thread that allocates in the same arena.
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static sem_t crashed;
static pthread_t reporter;

static void *report(void *block) {
    sem_wait(&crashed);
    dprintf(1, "reported %d\n", realloc(block, 9000) != NULL);
    return NULL;
}

static void on_abort(int number) {
    sem_post(&crashed);
    pthread_join(reporter, NULL);
    _exit(7);
}

int main(void) {
    sem_init(&crashed, 0, 0);
    signal(SIGABRT, on_abort);
    pthread_create(&reporter, NULL, report, malloc(5000));
    void *block = malloc(10);
    free(block);
    free(block);
}
