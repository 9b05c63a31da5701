/* A handler counts the words below its frame that are not zero, as a collector's frames would expose them. */
#include <mpi.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>

enum { SIGNALS = 20, WORDS = 512 };
static atomic_int handled;
static int counts[SIGNALS];

static void count_words(int number) {
    volatile long *below = __builtin_frame_address(0);
    int count = 0;
    (void)number;
    for (int i = 16; i < WORDS; i++) count += below[-i] != 0;
    counts[handled++] = count;
}

static void *spin(void *unused) {
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    while (handled < SIGNALS) {
        pthread_mutex_lock(&lock);
        for (volatile int i = 0; i < 100; i++) {}
        pthread_mutex_unlock(&lock);
    }
    return unused;
}

int main(void) {
    pthread_t other;
    MPI_Init(0, 0);
    signal(SIGUSR1, count_words);
    pthread_create(&other, 0, spin, 0);
    for (int i = 0; i < SIGNALS; i++) {
        pthread_kill(other, SIGUSR1);
        while (handled == i) {}
    }
    pthread_join(other, 0);
    for (int i = 0; i < SIGNALS; i++) printf("%d\n", counts[i]);
    MPI_Finalize();
}
