// Two threads race on each word of a large array, and on one word far from it.
#include <pthread.h>

static volatile struct { long cells[100000], gap[1000], lonely; } all;

static void *fill(void *unused) {
    for (int at = 0; at < 100000; at++)
        if (at < 50100 || at > 50140) all.cells[at] = at;
#ifdef VECTOR
    // No atomic operation compiles to this, and a sample of the array leaves its line out.
    __asm__ volatile("movups %%xmm0, %0" : "=m"(all.cells[50120]) : : "memory");
#endif
    all.lonely = 1;
    return unused;
}

int main(void) {
    pthread_t other;
    pthread_create(&other, 0, fill, 0);
    fill(0);
    pthread_join(other, 0);
}
