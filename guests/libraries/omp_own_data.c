// No race: the chunks that one thread runs share only data that belongs to that thread.
#include <omp.h>
#include <stdlib.h>

static long by_number[64], by_ticket[64], cells[100], total, tickets;
static long own;
#pragma omp threadprivate(own)

static void add_to(long *sum) {
#pragma omp for schedule(dynamic)
    for (int at = 0; at < 100; at++) *sum += cells[at]++;
}

int main(void) {
#pragma omp parallel num_threads(3)
    add_to(&by_number[omp_get_thread_num()]);
#pragma omp parallel num_threads(3)
    add_to(&by_ticket[__atomic_fetch_add(&tickets, 1, __ATOMIC_RELAXED)]);
#pragma omp parallel num_threads(3)
    add_to(&own);
#pragma omp parallel num_threads(3)
    add_to(calloc(1, sizeof(long)));
#pragma omp parallel num_threads(3) reduction(+ : total)
    add_to(&total);
#pragma omp parallel num_threads(1)
    add_to(&total);
#pragma omp parallel for schedule(dynamic) num_threads(3)
    for (int at = 0; at < 100; at++) {
#pragma omp critical
        total++;
    }
}
