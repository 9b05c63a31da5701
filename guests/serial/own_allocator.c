/* Brings its own malloc, whose lock waits with a futex or, with an argument, by sched_yield. pthread_create allocates
 * the new thread's TLS vector, and so must wait for a thread that was preempted while it held that lock. */
#define _GNU_SOURCE
#include <linux/futex.h>
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { FREE, HELD, AWAITED, THREADS = 12 };
static atomic_int state, is_over, yields, waits;
static _Alignas(16) char heap[1 << 22];
static size_t used;

static void lock(void) {
    int expected = FREE;
    if (atomic_compare_exchange_strong(&state, &expected, HELD)) return;
    while (atomic_exchange(&state, AWAITED) != FREE) {
        waits++;
        if (yields) sched_yield();
        else syscall(SYS_futex, &state, FUTEX_WAIT_PRIVATE, AWAITED, NULL);
    }
}

static void unlock(void) {
    if (atomic_exchange(&state, FREE) == HELD) return;
    syscall(SYS_futex, &state, FUTEX_WAKE_PRIVATE, 1);
    sched_yield();
}

void *malloc(size_t size) {
    lock();
    void *block = heap + used;
    used += (size + 15) & ~15ul;
    unlock();
    return block;
}

void *calloc(size_t count, size_t size) { return malloc(count * size); }
void *realloc(void *old, size_t size) { return old ? memmove(malloc(size), old, size) : malloc(size); }
void free(void *block) { (void)block; }

static void *hold(void *unused) {
    while (!is_over) {
        lock();
        for (volatile int step = 0; step < 100000; step++) {}
        unlock();
    }
    return unused;
}

static void *nothing(void *unused) { return unused; }

int main(int count, char **arguments) {
    (void)arguments;
    yields = count > 1;
    pthread_t holder, threads[THREADS];
    pthread_create(&holder, NULL, hold, NULL);
    for (int number = 0; number < THREADS; number++) {
        while (state == FREE) sched_yield();
        pthread_create(&threads[number], NULL, nothing, NULL);
    }
    is_over = 1;
    for (int number = 0; number < THREADS; number++) pthread_join(threads[number], NULL);
    pthread_join(holder, NULL);
    printf("%d waits\n", waits);
}
