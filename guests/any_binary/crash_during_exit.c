// A thread aborts or faults after the exit handlers, while libc flushes the last stream.
#define _GNU_SOURCE
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static sem_t flushing;
static const char *how;

static void *crash(void *null) {
    sem_wait(&flushing);
    if (!strcmp(how, "abort")) abort();
    if (!strcmp(how, "term")) raise(SIGTERM);
    return *(void *volatile *)null;
}

static ssize_t flush(void *cookie, const char *bytes, size_t count) {
    sem_post(&flushing);
    sleep(60);
    return count;
}

int main(int count, char **words) {
    pthread_t thread;
    how = words[1];
    sem_init(&flushing, 0, 0);
    pthread_create(&thread, NULL, crash, NULL);
    fputc('x', fopencookie(NULL, "w", (cookie_io_functions_t){.write = flush}));
}
