// Failures that need one order of a race, which random switches hardly ever bring about. The argument names the case.
#include <assert.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

enum { THREADS = 60 };
static pthread_mutex_t locks[2] = { PTHREAD_MUTEX_INITIALIZER, PTHREAD_MUTEX_INITIALIZER };
static volatile int first, second;
static int **volatile table;

static void work(int lock, int rounds)
{
    while (rounds-- > 0) {
        pthread_mutex_lock(&locks[lock]);
        pthread_mutex_unlock(&locks[lock]);
    }
}

// far: the read comes early in its thread, and the short window late in the other.
static void *read_early(void *unused)
{
    work(0, 50);
    assert(first == 0);
    work(0, 3000);
    return unused;
}

static void *open_late(void *unused)
{
    work(1, 5000);
    first = 1;
    first = 0;
    work(1, 3000);
    return unused;
}

// many: the one reader must come after the first store of some writer, and before the second store of all.
static void *write_both(void *unused)
{
    first = 1;
    second = 1;
    return unused;
}

static void *read_both(void *unused)
{
    int seen = first;
    assert(seen <= second);
    return unused;
}

// freed: the block is freed much later than it is used, but nothing orders the two.
static void *use_block(void *unused)
{
    work(0, 50);
    int **seen = table;
    if (seen)
        assert(*seen == &first);
    return unused;
}

static void *free_block(void *unused)
{
    int **seen = table;
    work(1, 5000);
    free(seen);
    table = NULL;
    work(1, 3000);
    return unused;
}

int main(int argc, char **argv)
{
    pthread_t threads[THREADS];
    int count = 0;
    table = malloc(sizeof *table);
    *table = (int *)&first;
    if (strcmp(argv[1], "many") == 0) {
        while (count < THREADS - 1)
            pthread_create(&threads[count++], NULL, write_both, NULL);
        pthread_create(&threads[count++], NULL, read_both, NULL);
    } else {
        int is_far = strcmp(argv[1], "far") == 0;
        pthread_create(&threads[count++], NULL, is_far ? read_early : use_block, NULL);
        pthread_create(&threads[count++], NULL, is_far ? open_late : free_block, NULL);
    }
    while (count > 0)
        pthread_join(threads[--count], NULL);
}
