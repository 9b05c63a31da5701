// Waits on the word that the kernel clears at a thread's exit.
#define _GNU_SOURCE
#include <linux/futex.h>
#include <pthread.h>
#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>

static volatile int alive = 1;

static void *task(void *unused) {
    syscall(SYS_set_tid_address, &alive);
    usleep(50000);
    return unused;
}

int main(void) {
    pthread_t thread;
    pthread_create(&thread, NULL, task, NULL);
    while (alive) syscall(SYS_futex, &alive, FUTEX_WAIT, 1, 0, 0, 0);
    puts("gone");
}
