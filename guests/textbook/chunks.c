// Sections and chunks that take locks, and that one thread runs: `chunks KIND right|wrong`.
#include <omp.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>

#define IS(name) !strcmp(kind, name)

volatile int stock, scratch, sum, claimed, slots[2];
static int is_right;
static pthread_mutex_t mutexes[2];

static void two_sections(void)
{
#pragma omp sections nowait
    {
#pragma omp section
        {
#pragma omp critical(till)
            stock--;
        }
#pragma omp section
        if (is_right) {
#pragma omp critical(till)
            stock += 5;
        } else {
#pragma omp critical(ramp)
            stock += 5;
        }
    }
}

static void with_mutexes(void)
{
#pragma omp for schedule(dynamic) nowait
    for (int at = 0; at < 6; at++) {
        pthread_mutex_t *mutex = &mutexes[!is_right && at == 5];
        pthread_mutex_lock(mutex);
        stock++;
        pthread_mutex_unlock(mutex);
    }
}

static void with_atomic(void)
{
    int own;
    volatile int *value = is_right ? &own : &scratch;
#pragma omp for schedule(dynamic) nowait
    for (int at = 0; at < 6; at++) {
        *value = at * at;
#pragma omp atomic
        sum += *value;
    }
}

// The first chunk claims a slot for its thread.
static void claiming(void)
{
    volatile int *slot = NULL;
#pragma omp for schedule(dynamic) nowait
    for (int at = 0; at < 6; at++) {
        if (!slot) {
#pragma omp critical
            slot = &slots[claimed++];
        }
        *slot += at;
    }
}

static void by_number(void)
{
    volatile int *slot = &slots[omp_get_thread_num()];
#pragma omp for schedule(dynamic) nowait
    for (int at = 0; at < 6; at++)
        *slot += at;
}

int main(int argc, char **argv)
{
    const char *kind = argv[1];
    is_right = argc > 2 && !strcmp(argv[2], "right");
    void (*work)(void) = IS("sections") ? two_sections
        : IS("mutexes")                 ? with_mutexes
        : IS("atomic")                  ? with_atomic
        : IS("claiming")                ? claiming
                                        : by_number;
#pragma omp parallel num_threads(2)
    work();
    return 0;
}
