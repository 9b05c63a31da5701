// Two threads hand a turn back and forth. As in OpenBLAS, each spins for its turn and reads the time
// stamp counter meanwhile. The program prints how many reads a wait takes on average.
#include <pthread.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <x86intrin.h>

// The first two turns do not count, because they wait for the thread's start.
enum { FIRST_COUNTED = 2, TURNS = 100 };

static atomic_int turn;
static atomic_long reads;
static volatile unsigned long long last_time;

static void *take_turns(void *first)
{
    for (int own = (intptr_t)first; own < TURNS; own += 2) {
        long count = 0;
        for (; turn != own; count++)
            last_time = __rdtsc();
        reads += own >= FIRST_COUNTED ? count : 0;
        turn++;
    }
    return NULL;
}

int main(void)
{
    pthread_t thread;
    if (pthread_create(&thread, NULL, take_turns, (void *)0))
        return 2;
    take_turns((void *)1);
    pthread_join(thread, NULL);
    printf("%ld\n", reads / (TURNS - FIRST_COUNTED));
    return 0;
}
