// No race: built-in atomic functions on a plain variable hand the letter over. Only the source shows them.
#include <pthread.h>
#include <unistd.h>
int posted, letter;
static void *post(void *p) {
    letter = 7;
    __atomic_store_n(&posted, 1, __ATOMIC_RELEASE);
    return p;
}
int main(void) {
    pthread_t t;
    pthread_create(&t, 0, post, 0);
    usleep(100000);
    while (!__atomic_load_n(&posted, __ATOMIC_ACQUIRE)) {}
    int got = letter;
    pthread_join(t, 0);
    return got != 7;
}
