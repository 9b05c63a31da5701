// A work-stealing deque whose take() lacks its fence, which -DFIXED adds. The argument is the number of jobs.
#include <assert.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>

enum { SLOTS = 64, NONE = -1 };
static _Alignas(64) atomic_long top;
static _Alignas(64) atomic_long bottom;
static _Alignas(64) atomic_long slot[SLOTS];
static _Alignas(64) atomic_int finished;
static atomic_char *runs;

static void push(long job) {
    long b = atomic_load_explicit(&bottom, memory_order_relaxed);
    atomic_store_explicit(&slot[b % SLOTS], job, memory_order_relaxed);
    atomic_store_explicit(&bottom, b + 1, memory_order_release);
}

static long take(void) {
    long b = atomic_load_explicit(&bottom, memory_order_relaxed) - 1;
    atomic_store_explicit(&bottom, b, memory_order_release);
#ifdef FIXED
    atomic_thread_fence(memory_order_seq_cst);
#endif
    long t = atomic_load_explicit(&top, memory_order_acquire), job = NONE;
    if (t < b) return atomic_load_explicit(&slot[b % SLOTS], memory_order_relaxed);
    if (t == b) {
        job = atomic_load_explicit(&slot[b % SLOTS], memory_order_relaxed);
        if (!atomic_compare_exchange_strong(&top, &t, t + 1)) job = NONE;
    }
    atomic_store_explicit(&bottom, b + 1, memory_order_release);
    return job;
}

static long steal(void) {
    long t = atomic_load(&top), b = atomic_load(&bottom);
    if (t >= b) return NONE;
    long job = atomic_load_explicit(&slot[t % SLOTS], memory_order_relaxed);
    return atomic_compare_exchange_strong(&top, &t, t + 1) ? job : NONE;
}

static void work(long job) {
    int before = atomic_fetch_add(&runs[job], 1);
    assert(before == 0);
}

static void *thief(void *unused) {
    while (!atomic_load(&finished)) {
        long first = steal(), second = steal();
        if (first != NONE) work(first);
        if (second != NONE) work(second);
    }
    return unused;
}

int main(int argc, char **argv) {
    long jobs = argc > 1 ? atol(argv[1]) : 600000;
    runs = calloc(jobs + 3, 1);
    pthread_t t;
    pthread_create(&t, NULL, thief, NULL);
    for (long next = 0, job; next < jobs;) {
        for (int i = 0; i < 3; i++) push(next++);
        while ((job = take()) != NONE) work(job);
    }
    atomic_store(&finished, 1);
    pthread_join(t, NULL);
}
