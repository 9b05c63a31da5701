// Two buyers read and write a counter through functions of one line. With an argument, a value is copied byte by byte.
#include <assert.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stddef.h>

static atomic_long seats = 1, sold;
static int shown = 1, fresh;

static long get(atomic_long *counter) { return atomic_load(counter); }

static void put(atomic_long *counter, long value)
{
    atomic_store(counter, value);
}

static void *buy(void *unused)
{
    long left = get(&seats); // reads
    if (left > 0) {
        put(&seats, left - 1); // writes
        sold++;
    }
    return unused;
}

static void *update(void *unused)
{
    fresh = 9;
    for (size_t index = 0; index < sizeof shown; index++)
        ((char *)&shown)[index] = ((char *)&fresh)[index];
    return unused;
}

int main(int count, char **words)
{
    pthread_t other;
    pthread_create(&other, NULL, count > 1 ? update : buy, words);
    buy(NULL);
    pthread_join(other, NULL);
    assert(sold == 1 && shown == 1);
}
