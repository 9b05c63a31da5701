// Two threads update a large table without locks, which keeps the race detector busy for minutes.
#include <pthread.h>
#include <stdio.h>

static unsigned table[1 << 18];

static void *search(void *arg) {
    unsigned x = (unsigned long)arg;
    for (int i = 0; i < 40000000; i++) {
        x = x * 1664525 + 1013904223;
        table[x >> 14] ^= table[x >> 14] / 3 + x;
    }
    return 0;
}

int main(void) {
    pthread_t t;
    pthread_create(&t, 0, search, (void *)1);
    search((void *)2);
    pthread_join(t, 0);
    unsigned sum = 0;
    for (int i = 0; i < 1 << 18; i++) sum += table[i];
    printf("%u\n", sum);
}
