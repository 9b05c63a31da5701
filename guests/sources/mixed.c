// Two buffers that libc fills. An atomic flag hands `letter` over, and nothing orders the writes to `scrap`.
#include <pthread.h>
#include <string.h>
#include <unistd.h>

int posted;
char letter[40], scrap[40];

static void *post(void *unused) {
    memset(letter, 1, sizeof letter);
    __atomic_store_n(&posted, 1, __ATOMIC_RELEASE);
    memset(scrap, 1, sizeof scrap);
    return unused;
}

int main(void) {
    pthread_t thread;
    pthread_create(&thread, 0, post, 0);
    while (!__atomic_load_n(&posted, __ATOMIC_ACQUIRE)) usleep(1000);
    memset(letter, 2, sizeof letter);
    memset(scrap, 2, sizeof scrap);
    return pthread_join(thread, 0);
}
