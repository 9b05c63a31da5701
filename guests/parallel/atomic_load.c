// One thread adds up the values of an atomic counter that another one increments. Without debug information the load looks
// like any other. With an argument the program prints the sum, which depends on the order of the two.
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

enum { ROUNDS = 20000 };
// Through a pointer, the code does not show that the load and the increment have the same address.
atomic_long *counter;
long sum;

static void *increment(void *unused) {
    for (int round = 0; round < ROUNDS; round++) atomic_fetch_add(counter, 1);
    return unused;
}

int main(int argc, char **argv) {
    pthread_t thread;
    counter = calloc(1, sizeof *counter);
    pthread_create(&thread, NULL, increment, argv);
    for (long seen = 0; seen < ROUNDS;) sum += seen = atomic_load(counter);
    pthread_join(thread, NULL);
    if (argc > 1) printf("%ld\n", sum);
}
