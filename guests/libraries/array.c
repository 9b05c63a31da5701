// Two threads race on each word of a large array, and on one word far from it.
#include <pthread.h>

static volatile struct { long cells[100000], gap[1000], lonely; } all;

static void *fill(void *unused) {
    for (int at = 0; at < 100000; at++) all.cells[at] = at;
    all.lonely = 1;
    return unused;
}

int main(void) {
    pthread_t other;
    pthread_create(&other, 0, fill, 0);
    fill(0);
    pthread_join(other, 0);
}
