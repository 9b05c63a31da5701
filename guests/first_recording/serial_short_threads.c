// Starts many short threads while another thread makes system calls in a loop.
#define _GNU_SOURCE
#include <fcntl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/stat.h>

static atomic_int finished;

static void *watcher(void *unused) {
    struct stat facts;
    long calls = 0;
    for (; !finished; calls++) stat(".", &facts);
    printf("%ld\n", calls);
    return unused;
}

static void *request(void *unused) { return unused; }

int main(void) {
    pthread_t background, worker;
    pthread_create(&background, NULL, watcher, NULL);
    for (int i = 0; i < 200; i++) {
        pthread_create(&worker, NULL, request, NULL);
        pthread_join(worker, NULL);
    }
    finished = 1;
    pthread_join(background, NULL);
}
