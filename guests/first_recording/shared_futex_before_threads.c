// A process without threads waits on a futex in shared memory.
#define _GNU_SOURCE
#include <linux/futex.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <pthread.h>
#include <unistd.h>

static void *nothing(void *unused) { return unused; }

int main(void) {
    int *bell = mmap(NULL, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (!fork()) {
        pthread_t thread;
        pthread_create(&thread, NULL, nothing, NULL);
        pthread_join(thread, NULL);
        while (syscall(SYS_futex, bell, FUTEX_WAKE, 1, 0, 0, 0) < 1) usleep(1000);
        _exit(0);
    }
    printf("woken: %ld\n", syscall(SYS_futex, bell, FUTEX_WAIT, 0, 0, 0, 0));
    wait(NULL);
}
