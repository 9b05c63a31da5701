// Three workers count the primes in a range each and add their counts to a total.
//
// Bug (atomicity, depth 2): the total is volatile, not atomic, so the addition is a load, an add and a store. A store
// by another worker between the load and the store is lost. `fixed` adds under a mutex.
#include <pthread.h>
#include <stdbool.h>
#include <string.h>

enum { WORKERS = 3, PRIMES_BELOW_10000 = 1229 };

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static int bounds[WORKERS + 1] = {2, 1000, 4000, 10000};
static volatile int total;
static bool fixed;

static bool is_prime(int number)
{
    for (int divisor = 2; divisor * divisor <= number; divisor++)
        if (number % divisor == 0)
            return false;
    return true;
}

static void *count_primes(void *argument)
{
    const int *range = argument;
    int count = 0;
    for (int number = range[0]; number < range[1]; number++)
        count += is_prime(number);
    if (fixed)
        pthread_mutex_lock(&lock);
    total += count;
    if (fixed)
        pthread_mutex_unlock(&lock);
    return NULL;
}

int main(int argc, char **argv)
{
    fixed = argc > 1 && strcmp(argv[1], "fixed") == 0;
    pthread_t workers[WORKERS];
    for (int i = 0; i < WORKERS; i++)
        pthread_create(&workers[i], NULL, count_primes, &bounds[i]);
    for (int i = 0; i < WORKERS; i++)
        pthread_join(workers[i], NULL);
    return total != PRIMES_BELOW_10000;
}
