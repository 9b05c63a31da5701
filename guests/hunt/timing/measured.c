// Two threads measure their work, and one of them always misses its limit. No order of the threads can change that.
#include <assert.h>
#include <pthread.h>
#include <sys/mman.h>
#include <x86intrin.h>

enum { BYTES = 128 << 20, CYCLES_MAX = 2000000 };

static void *work(void *is_slow) {
    unsigned long start = __rdtsc();
    if (is_slow) mmap(NULL, BYTES, PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_POPULATE, -1, 0);
    return __rdtsc() - start > CYCLES_MAX ? is_slow : NULL;
}

int main(void) {
    pthread_t slow, quick;
    void *is_late;
    pthread_create(&slow, NULL, work, &slow);
    pthread_create(&quick, NULL, work, NULL);
    pthread_join(slow, &is_late);
    pthread_join(quick, NULL);
    assert(!is_late);
}
