// Cancels a thread asynchronously.
#define _GNU_SOURCE
#include <pthread.h>
#include <semaphore.h>
#include <stdio.h>
#include <unistd.h>

static sem_t started;

static void *idle(void *unused) {
    pthread_setcanceltype(PTHREAD_CANCEL_ASYNCHRONOUS, NULL);
    sem_post(&started);
    for (;;) sleep(1);
}

int main(void) {
    pthread_t thread;
    sem_init(&started, 0, 0);
    pthread_create(&thread, NULL, idle, NULL);
    sem_wait(&started);
    pthread_cancel(thread);
    pthread_join(thread, NULL);
    puts("cancelled");
}
