/* Two threads scan one stream. With _GNU_SOURCE, and so in every C++ program, glibc 2.38 renames these functions to
 * __isoc23_*. */
#include <pthread.h>
#include <sched.h>
#include <stdarg.h>
#include <stdio.h>

struct tally {
    int uses_list;
    unsigned long count, hash;
};

static FILE *stream;
static pthread_barrier_t start;

static int scan_by_list(const char *format, ...)
{
    va_list list;
    va_start(list, format);
    int count = vfscanf(stream, format, list);
    va_end(list);
    return count;
}

static void *scan(void *argument)
{
    struct tally *tally = argument;
    long number;
    pthread_barrier_wait(&start);
    while ((tally->uses_list ? scan_by_list("%ld", &number) : fscanf(stream, "%ld", &number)) == 1) {
        tally->hash = tally->hash * 31 + number;
        /* Lets the threads alternate on a single processor too. */
        if (++tally->count % 2000 == 0)
            sched_yield();
    }
    return NULL;
}

int main(void)
{
    pthread_t threads[2];
    struct tally tallies[2] = {{.uses_list = 0}, {.uses_list = 1}};
    stream = tmpfile();
    for (int i = 0; i < 20000; i++)
        fprintf(stream, "%d\n", i);
    rewind(stream);
    pthread_barrier_init(&start, NULL, 2);
    for (int i = 0; i < 2; i++)
        pthread_create(&threads[i], NULL, scan, &tallies[i]);
    for (int i = 0; i < 2; i++)
        pthread_join(threads[i], NULL);
    printf("%lu numbers, %lx %lx\n", tallies[0].count + tallies[1].count, tallies[0].hash, tallies[1].hash);
}
