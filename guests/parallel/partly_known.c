/* A thread counts its polls of a flag with an atomic instruction. Without debug information the flag's accesses are unknown,
 * so a replay polls another number of times. The output depends only on the order of the pthread calls. */
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

struct round {
    _Alignas(64) atomic_int is_over;
    _Alignas(64) atomic_long polls;
};

static pthread_once_t first = PTHREAD_ONCE_INIT, second = PTHREAD_ONCE_INIT;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static unsigned long transcript;

static void greet(void) { puts("initialised"); }

static void take_turns(struct round *round, unsigned long who) {
    for (int turn = 0; turn < 700; turn++) {
        round->polls++;
        pthread_mutex_lock(&lock);
        transcript = transcript * 31 + who;
        pthread_mutex_unlock(&lock);
    }
}

static void *poll_flag(void *argument) {
    struct round *round = argument;
    while (!atomic_load_explicit(&round->is_over, memory_order_acquire)) round->polls++;
    pthread_once(&first, greet);
    round->polls++;
    pthread_once(&second, greet);
    take_turns(round, 1);
    return NULL;
}

int main(void) {
    struct round *round = aligned_alloc(64, sizeof *round);
    pthread_t thread;
    atomic_init(&round->is_over, 0);
    pthread_create(&thread, NULL, poll_flag, round);
    pthread_once(&first, greet);
    usleep(3000);
    atomic_store_explicit(&round->is_over, 1, memory_order_release);
    take_turns(round, 2);
    pthread_join(thread, NULL);
    printf("%lx\n", transcript);
}
