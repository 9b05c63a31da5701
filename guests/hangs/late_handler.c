// The main thread waits to join, and gets a signal whose handler the other thread installs only then, as Java's does.
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <unistd.h>

static pthread_t first;
static sem_t handled;

static void handle(int signal) { sem_post(&handled); }

static void *work(void *unused) {
    usleep(50000);
    for (volatile int round = 0; round < 20000000; round++) {}
    signal(SIGTERM, handle);
    pthread_kill(first, SIGTERM);
    sem_wait(&handled);
    return unused;
}

int main(void) {
    pthread_t thread;
    first = pthread_self();
    sem_init(&handled, 0, 0);
    pthread_create(&thread, NULL, work, NULL);
    pthread_join(thread, NULL);
    puts("handled");
}
