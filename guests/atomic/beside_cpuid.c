// Short atomic stores in a row, and then cpuid, as in __kmp_query_cpuid of LLVM's libomp. The stores
// share one jump, so the later ones keep their bytes, which a jump for the cpuid must not take.
#include "../transcript.h"
#include <cpuid.h>
#include <stdatomic.h>
#include <x86intrin.h>

enum { NAME_LEAF = 0x80000002, NAME_WORDS = 12 };

static atomic_uint name[NAME_WORDS];

// cpuid becomes a jump only in a file that also reads the time stamp counter.
__attribute__((noipa)) unsigned long long now(void)
{
    return __rdtsc();
}

#define LEAF(n)                                                     \
    __cpuid_count(NAME_LEAF + n, 0, a, b, c, d);                    \
    atomic_store_explicit(&to[4 * n], a, memory_order_release);     \
    atomic_store_explicit(&to[4 * n + 1], b, memory_order_release); \
    atomic_store_explicit(&to[4 * n + 2], c, memory_order_release); \
    atomic_store_explicit(&to[4 * n + 3], d, memory_order_release);

__attribute__((noipa)) void query(atomic_uint *to)
{
    unsigned a, b, c, d;
    LEAF(0)
    LEAF(1)
    LEAF(2)
}

static void *worker(void *unused)
{
    query(name);
    return unused;
}

int main(void)
{
    pthread_t thread;
    now();
    must(pthread_create(&thread, NULL, worker, NULL));
    must(pthread_join(thread, NULL));
    for (int word = 0; word < NAME_WORDS; word++) {
        unsigned leaf[4];
        __cpuid_count(NAME_LEAF + word / 4, 0, leaf[0], leaf[1], leaf[2], leaf[3]);
        must_be(name[word] == leaf[word % 4]);
    }
    puts("the processor's name is complete");
    return 0;
}
