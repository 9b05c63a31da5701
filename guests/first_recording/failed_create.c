// Each job first fails to create its thread. With an argument, a timer sends signals meanwhile.
#define _GNU_SOURCE
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <unistd.h>

static void *mixer(void *unused) { return unused; }

// libc has already created the thread when the kernel refuses a processor that does not exist.
static int start(int is_pinned) {
    pthread_attr_t attr;
    pthread_t thread;
    cpu_set_t processors = {0};
    CPU_SET(CPU_SETSIZE - 1, &processors);
    pthread_attr_init(&attr);
    if (is_pinned) pthread_attr_setaffinity_np(&attr, sizeof processors, &processors);
    int error = pthread_create(&thread, &attr, mixer, NULL);
    if (!error) pthread_join(thread, NULL);
    return error;
}

static void tick(int number) {}

int main(int count, char **words) {
    signal(SIGALRM, tick);
    if (count > 1) ualarm(1000, 1000);
    int ordinary = 0;
    for (int job = 0; job < 500; job++)
        if (start(1)) ordinary += !start(0);
    printf("%d jobs were not pinned\n", ordinary);
}
