// One thread sleeps on a futex and another wakes it, through the operation that the argument names. Needs Linux 6.7.
#define _GNU_SOURCE
#include <linux/futex.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { WAITV = 449, WAKE2 = 454, WAIT2 = 455, REQUEUE2 = 456, FLAGS = FUTEX_32 | FUTEX_PRIVATE_FLAG };

static _Atomic uint32_t word, other, message;
static const char *chosen;
static struct futex_waitv pair[2];

static int is(const char *name) { return strcmp(chosen, name) == 0; }

static long futex(void *first, int operation, long value, long count, void *second, long extra) {
    return syscall(SYS_futex, first, operation | FUTEX_PRIVATE_FLAG, value, count, second, extra);
}

static void *sleeper(void *unused) {
    if (is("waitv")) syscall(WAITV, pair, 2L, 0L, 0L, 0L);
    else if (is("wait2")) syscall(WAIT2, &word, 0L, 1L, FLAGS, 0L, 0L);
    else futex(&word, is("pi") ? FUTEX_LOCK_PI : FUTEX_WAIT, 0, 0, 0, 0);
    return (void *)(uintptr_t)message;
}

static long wake(void) {
    if (is("wake2")) return syscall(WAKE2, &word, 1L, 1, FLAGS);
    if (is("requeue2")) return syscall(REQUEUE2, pair, 0, 1, 0);
    if (is("wake_op")) return futex(&word, FUTEX_WAKE_OP, 1, 1, &other, 0);
    if (is("pi")) return futex(&word, FUTEX_UNLOCK_PI, 0, 0, 0, 0);
    return futex(is("requeue") ? &other : &word, FUTEX_WAKE, 1, 0, 0, 0);
}

int main(int count, char **words) {
    chosen = words[count - 1];
    pair[0] = (struct futex_waitv){.uaddr = (uintptr_t)&word, .flags = FLAGS};
    pair[1] = (struct futex_waitv){.uaddr = (uintptr_t)&other, .flags = FLAGS};
    if (is("pi")) word = gettid();
    pthread_t thread;
    pthread_create(&thread, 0, sleeper, 0);
    while (is("pi") && !(word & FUTEX_WAITERS)) usleep(1000);
    while (is("requeue") && futex(&word, FUTEX_CMP_REQUEUE, 0, 1, &other, 0) == 0) usleep(1000);
    // A sleeper that wakes too early misses the message.
    usleep(100000);
    message = 7;
    long woken;
    // On a busy machine the thread may not be asleep yet.
    while ((woken = wake()) == 0 && !is("pi")) usleep(1000);
    void *seen;
    pthread_join(thread, &seen);
    printf("woke %ld, saw %ld\n", woken, (long)seen);
}
