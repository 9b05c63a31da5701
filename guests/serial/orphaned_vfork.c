// The process ends while the vfork child of its other thread waits at a FIFO. Then the child executes a program.
#include <fcntl.h>
#include <pthread.h>
#include <sched.h>
#include <unistd.h>

static volatile int has_started;

static void *spawn(void *unused) {
    if (vfork() == 0) {
        has_started = 1;
        close(open("fifo", O_RDONLY));
        execl("/bin/echo", "echo", "late", NULL);
        _exit(1);
    }
    return unused;
}

int main(void) {
    pthread_t thread;
    pthread_create(&thread, NULL, spawn, NULL);
    while (!has_started) sched_yield();
    return 3;
}
